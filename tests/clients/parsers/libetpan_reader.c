/* Reads INBOX with libetpan, and prints the rows that compare.py describes. Memory is freed at exit. */

#include <libetpan/libetpan.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <zlib.h>

#define EACH(cell, list) for (clistiter *cell = clist_begin(list); cell; cell = clist_next(cell))
#define REQUIRE(condition) ((condition) ? (void)0 : fail(#condition))

static mailimap *imap;
static uint32_t number;   /* Sequence number of the current message. */
static uint32_t path[32]; /* Section number of the current part. */

static void fail(const char *condition) {
    fprintf(stderr, "message %u: failed: %s\n", number, condition);
    exit(1);
}

static struct mailimap_msg_att_static *fetch(struct mailimap_fetch_att *item) {
    clist *result;
    struct mailimap_fetch_type *items = mailimap_fetch_type_new_fetch_att(item);
    REQUIRE(mailimap_fetch(imap, mailimap_set_new_single(number), items, &result) == MAILIMAP_NO_ERROR);
    REQUIRE(clist_count(result) == 1);
    struct mailimap_msg_att *response = clist_nth_data(result, 0);
    struct mailimap_msg_att_item *value = clist_nth_data(response->att_list, 0);
    return value->att_data.att_static;
}

/* CRC-32 of a section after transfer decoding. */
static unsigned long checksum(struct mailimap_section *section, int encoding) {
    struct mailimap_msg_att_body_section *body =
        fetch(mailimap_fetch_att_new_body_peek_section(section))->att_data.att_body_section;
    int mechanism = encoding == MAILIMAP_BODY_FLD_ENC_BASE64             ? MAILMIME_MECHANISM_BASE64
                    : encoding == MAILIMAP_BODY_FLD_ENC_QUOTED_PRINTABLE ? MAILMIME_MECHANISM_QUOTED_PRINTABLE
                                                                         : MAILMIME_MECHANISM_BINARY;
    size_t index = 0, length;
    char *bytes;
    REQUIRE(mailmime_part_parse(body->sec_body_part, body->sec_length, &index, mechanism, &bytes, &length) == 0);
    return crc32(0, (unsigned char *)bytes, length);
}

static const char *decode_words(const char *text) {
    if (!text || !*text)
        return "";
    size_t index = 0;
    char *decoded;
    REQUIRE(mailmime_encoded_phrase_parse("utf-8", text, strlen(text), &index, "utf-8", &decoded) == 0);
    return decoded;
}

/* Prints a parameter's value, if it is there. libetpan leaves RFC 2231 to its caller. */
static int print_parameter(struct mailimap_body_fld_param *parameters, const char *name, const char *extended) {
    if (!parameters)
        return 0;
    EACH(cell, parameters->pa_list) {
        struct mailimap_single_body_fld_param *parameter = clist_content(cell);
        if (!strcasecmp(parameter->pa_name, name))
            return printf("%s", decode_words(parameter->pa_value));
        if (!strcasecmp(parameter->pa_name, extended)) {
            REQUIRE(!strncasecmp(parameter->pa_value, "utf-8''", 7));
            for (const char *next = parameter->pa_value + 7; *next;) {
                unsigned char byte = *next;
                next += sscanf(next, "%%%2hhx", &byte) == 1 ? 3 : 1;
                putchar(byte);
            }
            return 1;
        }
    }
    return 0;
}

static void print_leaf(struct mailimap_body_type_1part *part, int depth) {
    struct mailimap_body_fields *fields;
    if (part->bd_type == MAILIMAP_BODY_TYPE_1PART_TEXT) {
        fields = part->bd_data.bd_type_text->bd_fields;
        printf("part\ttext/%s\t", part->bd_data.bd_type_text->bd_media_text);
    } else {
        struct mailimap_media_basic *media = part->bd_data.bd_type_basic->bd_media_basic;
        const char *types[] = {"application", "audio", "image", "message", "video", media->med_basic_type};
        fields = part->bd_data.bd_type_basic->bd_fields;
        printf("part\t%s/%s\t", types[media->med_type], media->med_subtype);
    }
    REQUIRE(part->bd_ext_1part);
    struct mailimap_body_fld_dsp *disposition = part->bd_ext_1part->bd_disposition;
    if (!disposition || !print_parameter(disposition->dsp_attributes, "filename", "filename*"))
        print_parameter(fields->bd_parameter, "name", "name*");
    clist *numbers = clist_new();
    for (int level = 0; level < depth; level++)
        clist_append(numbers, &path[level]);
    struct mailimap_section *section = mailimap_section_new_part(mailimap_section_part_new(numbers));
    printf("\t%u\t%lu\n", fields->bd_size, checksum(section, fields->bd_encoding->enc_type));
}

static void print_message(struct mailimap_envelope *envelope, struct mailimap_body *body, int depth);

static void print_part(struct mailimap_body *body, int depth) {
    REQUIRE((size_t)depth < sizeof path / sizeof *path);
    if (body->bd_type == MAILIMAP_BODY_MPART) {
        struct mailimap_body_type_mpart *multipart = body->bd_data.bd_body_mpart;
        printf("multipart\tmultipart/%s\t%d\n", multipart->bd_media_subtype, clist_count(multipart->bd_list));
        path[depth] = 0;
        EACH(cell, multipart->bd_list) {
            path[depth]++;
            print_part(clist_content(cell), depth + 1);
        }
    } else if (body->bd_data.bd_body_1part->bd_type == MAILIMAP_BODY_TYPE_1PART_MSG) {
        struct mailimap_body_type_msg *message = body->bd_data.bd_body_1part->bd_data.bd_type_msg;
        print_message(message->bd_envelope, message->bd_body, depth);
    } else {
        print_leaf(body->bd_data.bd_body_1part, depth);
    }
}

static void print_message(struct mailimap_envelope *envelope, struct mailimap_body *body, int depth) {
    struct mailimap_address *from = clist_nth_data(envelope->env_from->frm_list, 0);
    printf("envelope\t%s\t%s\t%s@%s\n", decode_words(envelope->env_subject), decode_words(from->ad_personal_name),
           from->ad_mailbox_name, from->ad_host_name);
    /* The body of a message that is not multipart is its part 1 (RFC 3501, section 6.4.5). */
    if (body->bd_type != MAILIMAP_BODY_MPART)
        path[depth++] = 1;
    print_part(body, depth);
}

static void enable(char *extension) {
    clist *names = clist_new();
    struct mailimap_capability_data *enabled;
    clist_append(names, mailimap_capability_new(MAILIMAP_CAPABILITY_NAME, NULL, extension));
    REQUIRE(mailimap_enable(imap, mailimap_capability_data_new(names), &enabled) == MAILIMAP_NO_ERROR);
    REQUIRE(clist_count(enabled->cap_list) == 1);
}

int main(int count, char **arguments) {
    imap = mailimap_new(0, NULL);
    REQUIRE(mailimap_socket_connect(imap, getenv("HOST"), atoi(getenv("IMAP"))) == MAILIMAP_NO_ERROR_NON_AUTHENTICATED);
    REQUIRE(mailimap_login(imap, getenv("USER"), getenv("PASSWORD")) == MAILIMAP_NO_ERROR);
    for (int index = 1; index < count; index++)
        enable(arguments[index]);
    REQUIRE(mailimap_examine(imap, "INBOX") == MAILIMAP_NO_ERROR);
    for (number = 1; number <= imap->imap_selection_info->sel_exists; number++) {
        printf("message\t%u\t%lu\n", fetch(mailimap_fetch_att_new_rfc822_size())->att_data.att_rfc822_size,
               checksum(mailimap_section_new(NULL), MAILIMAP_BODY_FLD_ENC_BINARY));
        print_message(fetch(mailimap_fetch_att_new_envelope())->att_data.att_env,
                      fetch(mailimap_fetch_att_new_bodystructure())->att_data.att_bodystructure, 0);
    }
    return 0;
}
