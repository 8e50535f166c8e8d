import org.apache.avro.Conversions;
import org.apache.avro.Schema;
import org.apache.avro.data.TimeConversions;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;

/** Takes a writer's schema, a reader's, and a record in hex. Prints each field, and then the record as Java writes it. */
void main(String[] arguments) throws IOException {
    var writer = new Schema.Parser().parse(arguments[0]);
    var reader = new Schema.Parser().parse(arguments[1]);
    var model = new GenericData();
    model.addLogicalTypeConversion(new Conversions.DecimalConversion());
    model.addLogicalTypeConversion(new Conversions.UUIDConversion());
    model.addLogicalTypeConversion(new TimeConversions.DateConversion());
    model.addLogicalTypeConversion(new TimeConversions.TimeMicrosConversion());
    model.addLogicalTypeConversion(new TimeConversions.TimestampMicrosConversion());
    model.addLogicalTypeConversion(new TimeConversions.LocalTimestampMicrosConversion());

    var decoder = DecoderFactory.get().binaryDecoder(HexFormat.of().parseHex(arguments[2]), null);
    var record = new GenericDatumReader<GenericRecord>(writer, reader, model).read(null, decoder);
    for (var field : record.getSchema().getFields()) {
        IO.println(field.name() + "=" + record.get(field.name()));
    }

    var out = new ByteArrayOutputStream();
    var encoder = EncoderFactory.get().directBinaryEncoder(out, null);
    new GenericDatumWriter<GenericRecord>(reader, model).write(record, encoder);
    IO.println(HexFormat.of().formatHex(out.toByteArray()));
}
