// Reads INBOX with JavaMail, and prints the rows that compare.py describes.

import com.sun.mail.imap.IMAPFolder;
import jakarta.mail.FetchProfile;
import jakarta.mail.Folder;
import jakarta.mail.Message;
import jakarta.mail.Multipart;
import jakarta.mail.Part;
import jakarta.mail.Session;
import jakarta.mail.Store;
import jakarta.mail.internet.ContentType;
import jakarta.mail.internet.InternetAddress;
import jakarta.mail.internet.MimeMessage;
import java.io.ByteArrayOutputStream;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.Properties;
import java.util.StringJoiner;
import java.util.zip.CRC32;

public class JavaMailReader {
    public static void main(String[] arguments) throws Exception {
        System.setProperty("mail.mime.decodefilename", "true");
        // By default, JavaMail does not decode message/global (RFC 6532, section 3.7).
        System.setProperty("mail.mime.allowencodedmessages", "true");
        Properties settings = new Properties();
        boolean compress = List.of(arguments).contains("COMPRESS");
        settings.put("mail.imap.compress.enable", compress);
        // One run reads byte ranges, the other whole parts, which span several deflate blocks.
        settings.put("mail.imap.partialfetch", !compress);
        settings.put("mail.imap.peek", true);
        try (Store store = Session.getInstance(settings).getStore("imap")) {
            int port = Integer.parseInt(System.getenv("IMAP"));
            store.connect(System.getenv("HOST"), port, System.getenv("USER"), System.getenv("PASSWORD"));
            IMAPFolder inbox = (IMAPFolder) store.getFolder("INBOX");
            inbox.open(Folder.READ_ONLY);
            // JavaMail ignores a refused COMPRESS. The server offers it only until it is active.
            inbox.doCommand(protocol -> {
                protocol.capability();
                if (!protocol.supportsUtf8() || protocol.hasCapability("COMPRESS=DEFLATE") == compress) {
                    throw new AssertionError("an extension was not negotiated");
                }
                return null;
            });
            FetchProfile profile = new FetchProfile();
            profile.add(FetchProfile.Item.ENVELOPE);
            profile.add(FetchProfile.Item.CONTENT_INFO);
            inbox.fetch(inbox.getMessages(), profile);
            for (Message message : inbox.getMessages()) {
                ByteArrayOutputStream bytes = new ByteArrayOutputStream();
                message.writeTo(bytes);
                row("message", message.getSize(), checksum(bytes.toByteArray()));
                printMessage(message);
            }
        }
    }

    static void printMessage(Message message) throws Exception {
        InternetAddress from = (InternetAddress) message.getFrom()[0];
        row("envelope", message.getSubject(), from.getPersonal(), from.getAddress());
        printPart(message);
    }

    static void printPart(Part part) throws Exception {
        String type = new ContentType(part.getContentType()).getBaseType().toLowerCase(Locale.ROOT);
        if (type.startsWith("multipart/")) {
            Multipart children = (Multipart) part.getContent();
            row("multipart", type, children.getCount());
            for (int index = 0; index < children.getCount(); index++) {
                printPart(children.getBodyPart(index));
            }
        } else if (type.equals("message/rfc822")) {
            printMessage((Message) part.getContent());
        } else {
            // For a whole message, getSize() includes the header.
            int size = part instanceof MimeMessage whole
                    ? whole.getRawInputStream().readAllBytes().length
                    : part.getSize();
            row("part", type, part.getFileName(), size, checksum(part.getInputStream().readAllBytes()));
        }
    }

    static long checksum(byte[] bytes) {
        CRC32 crc = new CRC32();
        crc.update(bytes);
        return crc.getValue();
    }

    static void row(Object... fields) {
        StringJoiner row = new StringJoiner("\t");
        for (Object field : fields) {
            row.add(Objects.toString(field, ""));
        }
        System.out.println(row);
    }
}
