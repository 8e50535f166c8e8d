import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs Kafka's command line tools one after another in one process. Each line of stdin has tab-separated fields: a
 * class in org.apache.kafka.tools, its arguments, and its input with {@code \n} for newlines. The response is
 * a line with the tool's exit status, then its output, then the line {@code ----}.
 */
public final class Tools {
    /** Thrown instead of exiting. If a tool catches it, its later output is ignored. */
    private static final class Ended extends Error {}

    private static ByteArrayOutputStream written;
    /** Null while the tool runs. */
    private static Integer status;

    private Tools() {}

    public static void main(String[] none) throws IOException, ReflectiveOperationException {
        Exit.setExitProcedure((status, message) -> end(status));
        Exit.setHaltProcedure((status, message) -> end(status));
        PrintStream out = System.out;
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.split("\t", -1);
            int last = words.length - 1;
            System.setIn(new ByteArrayInputStream(words[last].replace("\\n", "\n").getBytes(StandardCharsets.UTF_8)));
            written = new ByteArrayOutputStream();
            status = null;
            System.setOut(new PrintStream(written, true, StandardCharsets.UTF_8));
            System.setErr(System.out);
            run("org.apache.kafka.tools." + words[0], Arrays.copyOfRange(words, 1, last));
            out.printf("%d%n%s%n----%n", status, written.toString(StandardCharsets.UTF_8).strip());
            out.flush();
        }
        Runtime.getRuntime().halt(0);
    }

    private static void end(int with) {
        if (status == null) {
            status = with;
            System.setOut(new PrintStream(OutputStream.nullOutputStream()));
            System.setErr(System.out);
        }
        throw new Ended();
    }

    private static void run(String tool, String[] arguments) throws ReflectiveOperationException {
        try {
            Class.forName(tool).getMethod("main", String[].class).invoke(null, (Object) arguments);
            status = status == null ? 0 : status;
        } catch (InvocationTargetException error) {
            if (status == null) {
                status = 1;
                error.getCause().printStackTrace(System.out);
            }
        }
    }
}
