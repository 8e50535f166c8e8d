import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs Kafka's command line tools one after another in one process. Each line of stdin has tab-separated fields: a
 * class in org.apache.kafka.tools, its arguments, and its input with {@code \n} and {@code \t} as escapes. The response is
 * a line with the tool's exit status, then its output, then a newline and the line {@code ----}. With the argument
 * {@code --only-stdout}, the output leaves out what the tool writes to standard error.
 */
public final class Tools {
    /** Thrown instead of exiting. If a tool catches it, its later output is ignored. */
    private static final class Ended extends Error {}

    private static ByteArrayOutputStream written;
    /** Null while the tool runs. */
    private static Integer status;

    private Tools() {}

    public static void main(String[] options) throws IOException, ReflectiveOperationException {
        Exit.setExitProcedure((status, message) -> end(status));
        Exit.setHaltProcedure((status, message) -> end(status));
        var hooks = new ArrayList<Runnable>();
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        boolean onlyStdout = Arrays.asList(options).contains("--only-stdout");
        PrintStream out = System.out;
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.split("\t", -1);
            int last = words.length - 1;
            String input = words[last].replace("\\n", "\n").replace("\\t", "\t");
            System.setIn(new ByteArrayInputStream(input.getBytes(StandardCharsets.UTF_8)));
            written = new ByteArrayOutputStream();
            status = null;
            System.setOut(new PrintStream(written, true, StandardCharsets.UTF_8));
            System.setErr(onlyStdout ? new PrintStream(OutputStream.nullOutputStream()) : System.out);
            run("org.apache.kafka.tools." + words[0], Arrays.copyOfRange(words, 1, last));
            hooks.forEach(Runnable::run); // the console producer sends its last records in one
            hooks.clear();
            out.printf("%d%n%s%n----%n", status, written.toString(StandardCharsets.UTF_8));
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
                error.getCause().printStackTrace(System.err);
            }
        }
    }
}
