// Uses a registry with franz-go's package sr: registers a JSON Schema with a reference, looks it up, writes a record
// and reads another one. The arguments are the registry's address, the topic, and a record in base64.
package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/sr"
)

type order struct {
	Item  string `json:"item"`
	Price struct {
		Cents int `json:"cents"`
	} `json:"price"`
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, client, topic := context.Background(), must(sr.NewClient(sr.URLs(os.Args[1]))), os.Args[2]
	money := must(client.CreateSchema(ctx, "go/money.json", sr.Schema{
		Type:   sr.TypeJSON,
		Schema: `{"type": "object", "properties": {"cents": {"type": "integer"}}}`,
	}))
	schema := sr.Schema{
		Type:       sr.TypeJSON,
		Schema:     `{"type": "object", "properties": {"item": {"type": "string"}, "price": {"$ref": "money.json"}}}`,
		References: []sr.SchemaReference{{Name: "money.json", Subject: money.Subject, Version: money.Version}},
	}
	registered := must(client.CreateSchema(ctx, topic+"-value", schema))
	found := must(client.LookupSchema(ctx, topic+"-value", schema))
	if users := must(client.SchemaReferences(ctx, money.Subject, money.Version)); users[0].ID != registered.ID {
		log.Fatal("the reference is used by ", users)
	}

	var serde sr.Serde
	codec := []sr.EncodingOpt{sr.EncodeFn(json.Marshal), sr.DecodeFn(json.Unmarshal)}
	serde.Register(registered.ID, order{}, codec...)
	own := order{Item: "go"}
	own.Price.Cents = 7
	written := must(serde.Encode(own))

	record := must(base64.StdEncoding.DecodeString(os.Args[3]))
	id, _, err := serde.DecodeID(record)
	reference := must(client.SchemaByID(ctx, must(id, err))).References[0]
	must(client.SchemaByVersion(ctx, reference.Subject, reference.Version))
	serde.Register(id, order{}, codec...)
	read := must(serde.DecodeNew(record))

	result := map[string]any{"registered": registered.ID, "found": found.ID, "written": written, "read": read}
	must(os.Stdout.Write(must(json.Marshal(result))))
}
