package vltava.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** The JSON of commands and answers. */
class JsonTest {
    @Test
    void allKindsOfValuesAreRead() {
        assertEquals(Map.of("a", Arrays.asList(-1L, 2.5e3, true, null, Map.of(), "\"\n/\\")),
                Json.parse("{\"a\": [-1, 2.5e3, true, null, {}, \"\\\"\\n\\/\\\\\"]}"));
    }

    @Test
    void aCommandIsOneLineWhateverItsWords() {
        List<String> words = List.of("two\nlines", "\"quoted\" \\ č", "");
        String line = Json.array(words);
        assertEquals(1, line.lines().count());
        assertEquals(words, Json.parse("{\"words\":" + line + "}").get("words"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"", "vltava is running", "{\"ok\":", "{\"ok\":\"\\x\"}", "{\"a\":1 \"b\":2}"})
    void otherTextIsQuotedInTheError(String line) {
        assertEquals("this is no answer of vltava dev --test: " + line,
                assertThrows(VltavaException.class, () -> Json.parse(line)).getMessage());
    }
}
