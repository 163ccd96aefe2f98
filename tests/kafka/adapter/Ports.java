package adapter;

import java.io.IOException;
import java.net.BindException;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.nio.channels.ServerSocketChannel;

/** The ports of nodes. They lie above those that the system hands out, so no connection takes one meanwhile. */
final class Ports {
    private static final int COUNT = 15_000 / (1 + Main.OTHER_JVMS);
    private static final int FIRST = 50_000 + Main.JVM * COUNT;
    private static int next;

    private Ports() { }

    /** Nothing is bound meanwhile: until its exec, a child holds copies of all sockets, also of those closed since. */
    static synchronized Process start(ProcessBuilder command) throws IOException {
        return command.start();
    }

    static synchronized ServerSocket serve(int port) throws IOException {
        return new ServerSocket(port, 50, InetAddress.getLoopbackAddress());
    }

    /** Listens on a port, or for 0 on a free one. */
    static synchronized ServerSocketChannel listen(int port) throws IOException {
        for (int tries = 1; true; tries++) {
            var channel = ServerSocketChannel.open();
            try {
                int chosen = port != 0 ? port : FIRST + next++ % COUNT;
                return channel.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), chosen));
            } catch (BindException taken) {
                channel.close();
                if (port != 0 || tries == COUNT) {
                    throw taken;
                }
            }
        }
    }

    static synchronized int free() throws IOException {
        try (var channel = listen(0)) {
            return channel.socket().getLocalPort();
        }
    }

    /** Clients reach only the ports that were given to nodes. */
    static void check(InetSocketAddress to) throws ConnectException {
        boolean isGiven = to.getPort() >= FIRST && to.getPort() < FIRST + COUNT;
        if (to.isUnresolved() || !to.getAddress().isLoopbackAddress() || !isGiven) {
            throw new ConnectException(to + " is no node of a test");
        }
    }
}
