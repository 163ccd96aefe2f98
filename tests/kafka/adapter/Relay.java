package adapter;

import java.io.DataInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.SaslAuthenticateRequest;
import org.apache.kafka.common.requests.SaslHandshakeRequest;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;

/** Some tests name their users by a Java class. A relay asks it, logs in under that name, and passes the bytes on. */
final class Relay {
    private final ServerSocket front;
    private final int back = Ports.free();

    private Relay(int port, String listener, KafkaPrincipalBuilder names) throws Exception {
        front = Ports.serve(port);
        background(() -> {
            while (true) {
                Socket client = front.accept();
                var context = new PlaintextAuthenticationContext(client.getInetAddress(), listener);
                background(() -> serve(client, names.build(context).getName()));
            }
        });
    }

    /** Changes the settings to fit. Nodes get a listener of their own, where they may do everything. */
    static List<Relay> inPlaceOfBuilders(Properties all, Node node) throws Exception {
        List<Relay> relays = new ArrayList<>();
        Map<String, String> builders = new HashMap<>();
        all.stringPropertyNames().stream().filter(key -> key.endsWith(Settings.BUILDER))
            .forEach(key -> builders.put(key, (String) all.remove(key)));
        if (builders.isEmpty()) {
            return relays;
        }
        String protocols = all.getProperty("listener.security.protocol.map");
        if (protocols.matches(".*:(SSL|SASL).*")) {
            throw new NotApplicable("plug-in: " + Settings.BUILDER);
        }
        all.merge("super.users", "User:ANONYMOUS", (a, b) -> a + ";" + b);
        if (all.get("process.roles").equals("controller")) {
            return relays;
        }
        String listeners = all.get("listeners") + ",NODES://localhost:" + Ports.free();
        all.put("advertised.listeners", listeners);
        for (var listener : node.ports().entrySet()) {
            String name = listener.getKey();
            String prefix = "listener.name." + name.toLowerCase() + ".";
            String builder = builders.getOrDefault(prefix + Settings.BUILDER, builders.get(Settings.BUILDER));
            if (builder == null || node.config().controllerListenerNames().contains(name)) {
                continue;
            }
            var names = (KafkaPrincipalBuilder) Class.forName(builder).getConstructor().newInstance();
            var relay = new Relay(listener.getValue(), name, names);
            relays.add(relay);
            listeners = listeners.replace(":" + listener.getValue(), ":" + relay.back);
            protocols = protocols.replace(name + ":PLAINTEXT", name + ":SASL_PLAINTEXT");
            all.put(prefix + "oauthbearer.sasl.jaas.config",
                Settings.OAUTH + "OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"node\";");
            all.put(prefix + "oauthbearer.sasl.server.callback.handler.class", Settings.UNSIGNED_TOKENS);
        }
        all.remove("security.inter.broker.protocol");
        // The clients know of no login that they could repeat.
        all.remove("connections.max.reauth.ms");
        all.putAll(Map.of("listeners", listeners, "listener.security.protocol.map", protocols + ",NODES:PLAINTEXT",
            "inter.broker.listener.name", "NODES", "sasl.enabled.mechanisms", "OAUTHBEARER"));
        return relays;
    }

    private void serve(Socket client, String user) throws IOException {
        try (client; var node = new Socket("localhost", back)) {
            client.setTcpNoDelay(true);
            node.setTcpNoDelay(true);
            long now = System.currentTimeMillis() / 1000;
            var base64 = Base64.getUrlEncoder().withoutPadding();
            String claims = "{\"sub\":\"%s\",\"iat\":%d,\"exp\":%d}".formatted(user, now - 5, now + 3600);
            String token = base64.encodeToString("{\"alg\":\"none\"}".getBytes()) + "."
                + base64.encodeToString(claims.getBytes()) + ".";
            byte[] message = ("n,,\1auth=Bearer " + token + "\1\1").getBytes();
            ask(node, new SaslHandshakeRequest(new SaslHandshakeRequestData().setMechanism("OAUTHBEARER"), (short) 1));
            ask(node, new SaslAuthenticateRequest(new SaslAuthenticateRequestData().setAuthBytes(message), (short) 1));
            background(() -> {
                try (node) {
                    client.getInputStream().transferTo(node.getOutputStream());
                }
            });
            node.getInputStream().transferTo(client.getOutputStream());
        }
    }

    static AbstractResponse ask(Socket socket, AbstractRequest request) throws IOException {
        var header = new RequestHeader(request.apiKey(), request.version(), "adapter", 0);
        ByteBuffer body = request.serializeWithHeader(header);
        ByteBuffer frame = ByteBuffer.allocate(4 + body.remaining()).putInt(body.remaining()).put(body);
        socket.getOutputStream().write(frame.array());
        var in = new DataInputStream(socket.getInputStream());
        return AbstractResponse.parseResponse(ByteBuffer.wrap(in.readNBytes(in.readInt())), header);
    }

    private interface Work {
        void run() throws IOException;
    }

    private static void background(Work work) {
        new Thread(() -> {
            try {
                work.run();
            } catch (IOException closed) {
                // The end of a connection.
            }
        }, "relay").start();
    }

    void close() {
        try {
            front.close();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
