import java.io.*;
import java.nio.file.*;
import java.security.KeyStore;
import java.security.cert.*;
import java.util.*;
import javax.net.ssl.*;

/** Prints Java's verdict on each line of a file: a chain in Base64, from a client's certificate to the trusted one. */
public class Chains {
    public static void main(String[] arguments) throws Exception {
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            InputStream bytes = new ByteArrayInputStream(Base64.getDecoder().decode(line));
            X509Certificate[] chain =
                CertificateFactory.getInstance("X.509").generateCertificates(bytes).toArray(X509Certificate[]::new);
            KeyStore store = KeyStore.getInstance("JKS");
            store.load(null, null);
            store.setCertificateEntry("root", chain[chain.length - 1]);
            TrustManagerFactory factory = TrustManagerFactory.getInstance("PKIX");
            factory.init(store);
            X509TrustManager manager = (X509TrustManager) factory.getTrustManagers()[0];
            try {
                manager.checkClientTrusted(Arrays.copyOf(chain, chain.length - 1), "EC");
                System.out.println("trusted");
            } catch (CertificateException refusal) {
                System.out.println(refusal.toString().replace('\n', ' '));
            } catch (RuntimeException error) {
                // Java cannot intersect two limits for e-mail or IP addresses that have nothing in common.
                if (!Arrays.toString(error.getStackTrace()).contains("createWidestSubtree")) throw error;
                System.out.println("undecided");
            }
        }
    }
}
