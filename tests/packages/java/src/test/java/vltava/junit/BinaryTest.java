package vltava.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** The search for the program. The platforms {@code test-good} and {@code test-damaged} are in the resources. */
class BinaryTest {
    @TempDir
    private Path cache;

    @Test
    void theProgramIsUnpackedOnceIntoAPrivateFolder() throws Exception {
        Path program = Path.of(find("test-good"));
        assertTrue(program.getParent().getFileName().toString().matches("[0-9a-f]{64}"));
        assertEquals("rwx------", PosixFilePermissions.toString(Files.getPosixFilePermissions(program.getParent())));
        assertTrue(Files.isExecutable(program));
        Files.writeString(program, "not written again");
        assertEquals("not written again", Files.readString(Path.of(find("test-good"))));
        assertEquals(List.of(program), files());
    }

    @Test
    void aDamagedProgramIsNotKept() throws Exception {
        assertTrue(refusal("test-damaged").contains("damaged: install it again"));
        assertEquals(List.of(), files());
    }

    @Test
    void aFolderThatOthersCanWriteToIsRefused() throws Exception {
        find("test-good");
        Files.setPosixFilePermissions(cache.resolve("vltava-java"), PosixFilePermissions.fromString("rwxrwxrwx"));
        assertTrue(refusal("test-good").contains("other users can write"));
    }

    @Test
    void aPlatformWithoutAProgramNeedsTheVariable() {
        String message = refusal("windows-x64");
        assertTrue(message.contains("no Vltava for windows-x64") && message.contains("VLTAVA"), message);
        assertEquals("/opt/vltava", Binary.find(Map.of("VLTAVA", "/opt/vltava"), "windows-x64"));
    }

    @Test
    void aMissingProgramIsNamed() {
        String path = cache.resolve("absent").toString();
        String message = assertThrows(VltavaException.class, () -> new Child(List.of(path))).getMessage();
        assertTrue(message.contains(path) && message.contains("VLTAVA"), message);
    }

    @Test
    void platformsHaveTheNamesOfTheJars() {
        assertEquals("linux-x64", Binary.platform("Linux", "amd64"));
        assertEquals("darwin-arm64", Binary.platform("Mac OS X", "aarch64"));
        assertEquals("windows-x64", Binary.platform("Windows 11", "amd64"));
    }

    private String find(String platform) {
        return Binary.find(Map.of("XDG_CACHE_HOME", cache.toString()), platform);
    }

    private String refusal(String platform) {
        return assertThrows(VltavaException.class, () -> find(platform)).getMessage();
    }

    private List<Path> files() throws Exception {
        try (Stream<Path> all = Files.walk(cache)) {
            return all.filter(Files::isRegularFile).toList();
        }
    }
}
