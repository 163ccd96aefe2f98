import java.util.Scanner;
import org.apache.spark.sql.SparkSession;

/** Runs each line of its input in Spark, and prints the rows as JSON. The arguments are settings. */
public final class SparkSql {
    private SparkSql() {}

    public static void main(String[] settings) {
        SparkSession.Builder builder = SparkSession.builder();
        for (String setting : settings) {
            String[] parts = setting.split("=", 2);
            builder.config(parts[0], parts[1]);
        }
        SparkSession spark = builder.getOrCreate();
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); ) {
            try {
                System.out.println(spark.sql(input.nextLine()).toJSON().collectAsList());
            } catch (Exception failure) {
                System.out.println("failed: " + failure.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }
}
