import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.apache.iceberg.Table;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.inmemory.InMemoryCatalog;
import org.apache.iceberg.inmemory.InMemoryFileIO;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.server.Server;
import org.eclipse.jetty.servlet.ServletContextHandler;
import org.eclipse.jetty.servlet.ServletHolder;

/** Iceberg's own REST catalog on the loopback address. It prints its port, and ends with its input. */
public final class RestCatalog {
    private RestCatalog() {}

    public static void main(String[] arguments) throws Exception {
        InMemoryCatalog catalog = new InMemoryCatalog() {
            /** This catalog has its files in memory, so it needs a copy of one that it has not written. */
            @Override
            public Table registerTable(TableIdentifier name, String file) {
                try {
                    new InMemoryFileIO().addFile(file, Files.readAllBytes(Path.of(file.replace("file://", ""))));
                } catch (IOException failure) {
                    throw new UncheckedIOException(failure);
                }
                return super.registerTable(name, file);
            }
        };
        catalog.initialize("company", Map.of());
        ServletContextHandler handler = new ServletContextHandler();
        handler.addServlet(new ServletHolder(new RESTCatalogServlet(new RESTCatalogAdapter(catalog))), "/*");
        Server server = new Server(new InetSocketAddress("127.0.0.1", 0));
        server.setHandler(handler);
        server.start();
        System.out.println(server.getURI().getPort());
        System.in.readAllBytes();
        System.exit(0);
    }
}
