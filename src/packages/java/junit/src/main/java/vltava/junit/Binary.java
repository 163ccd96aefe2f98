package vltava.junit;

import java.io.IOException;
import java.io.InputStream;
import java.nio.channels.Channels;
import java.nio.channels.FileChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.FileAttribute;
import java.nio.file.attribute.PosixFilePermission;
import java.nio.file.attribute.PosixFilePermissions;
import java.security.DigestInputStream;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;
import java.util.Locale;
import java.util.Map;
import java.util.Set;

/** Finds the program: the variable VLTAVA names it, or it is unpacked from the platform's jar into the user's cache. */
final class Binary {
    private static final FileAttribute<Set<PosixFilePermission>> PRIVATE =
            PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rwx------"));

    private Binary() {
    }

    static String find() {
        return find(System.getenv(), platform(System.getProperty("os.name"), System.getProperty("os.arch")));
    }

    /** Synchronized, because Linux refuses to run a file that another thread still has open for writing. */
    static synchronized String find(Map<String, String> variables, String platform) {
        String named = variables.getOrDefault("VLTAVA", "");
        if (!named.isEmpty()) {
            return named;
        }
        Path cache = Path.of(variables.getOrDefault("XDG_CACHE_HOME", ""));
        if (!cache.isAbsolute()) {
            cache = Path.of(variables.getOrDefault("HOME", System.getProperty("user.home")), ".cache");
        }
        try {
            return unpack(platform, cache.resolve("vltava-java")).toString();
        } catch (IOException | NoSuchAlgorithmException e) {
            throw new VltavaException("the program cannot be unpacked into " + cache + " (" + e
                    + "): set XDG_CACHE_HOME to a folder of your own, or VLTAVA to the path of the program", e);
        }
    }

    static String platform(String system, String processor) {
        String name = system.toLowerCase(Locale.ROOT).split(" ")[0];
        return (name.equals("mac") ? "darwin" : name) + "-" + switch (processor) {
            case "amd64", "x86_64" -> "x64";
            case "aarch64" -> "arm64";
            default -> processor;
        };
    }

    private static Path unpack(String platform, Path cache) throws IOException, NoSuchAlgorithmException {
        String hash;
        try (InputStream in = resource(platform, "sha256")) {
            hash = new String(in.readAllBytes(), StandardCharsets.US_ASCII).strip();
        }
        requirePrivate(Files.createDirectories(cache, PRIVATE));
        Path folder = Files.createDirectories(cache.resolve(hash), PRIVATE);
        Path program = folder.resolve("vltava");
        if (Files.isExecutable(program)) {
            return program;
        }
        // Other JVMs may unpack at the same time. The file gets its name only when it is whole.
        Path partial = Files.createTempFile(folder, "vltava", ".partial", PRIVATE);
        try {
            MessageDigest digest = MessageDigest.getInstance("SHA-256");
            try (InputStream in = new DigestInputStream(resource(platform, "vltava"), digest);
                    FileChannel out = FileChannel.open(partial, StandardOpenOption.WRITE)) {
                in.transferTo(Channels.newOutputStream(out));
                out.force(true);
            }
            if (!HexFormat.of().formatHex(digest.digest()).equals(hash)) {
                throw new VltavaException("the jar vltava-" + platform + " is damaged: install it again");
            }
            return Files.move(partial, program, StandardCopyOption.ATOMIC_MOVE);
        } finally {
            Files.deleteIfExists(partial);
        }
    }

    /** Refuses a folder in which another user could have placed a program. */
    private static void requirePrivate(Path folder) throws IOException {
        // In containers the user often has no name, so a new file tells who we are.
        Path probe = Files.createTempFile(folder, "owner", null);
        boolean isOwn = Files.getOwner(probe).equals(Files.getOwner(folder));
        Files.delete(probe);
        Set<PosixFilePermission> rights = Files.getPosixFilePermissions(folder);
        if (!isOwn || rights.contains(PosixFilePermission.GROUP_WRITE)
                || rights.contains(PosixFilePermission.OTHERS_WRITE)) {
            throw new IOException("other users can write to " + folder);
        }
    }

    private static InputStream resource(String platform, String name) {
        InputStream in = Binary.class.getResourceAsStream("/vltava/" + platform + "/" + name);
        if (in == null) {
            throw new VltavaException("the class path has no Vltava for " + platform + ": add the dependency "
                    + "vltava:vltava-" + platform + " if there is one, or set VLTAVA to the path of the program");
        }
        return in;
    }
}
