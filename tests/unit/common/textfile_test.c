/* Decoding of text files: encodings, line endings, and the causes that are reported. */
#include "common/textfile.h"

#include <criterion/criterion.h>

static struct buf buf_of(struct bytes text)
{
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append(&b, text);
    return b;
}

static const struct {
    struct bytes saved, decoded;
} texts[] = {
    { BYTES(""), BYTES("") },
    { BYTES("a\r\nb\rc\n\r\rd"), BYTES("a\nb\nc\n\n\nd") },
    { BYTES("\xef\xbb\xbf" "a\n\xef\xbb\xbf" "b\xef\xbb\xbf"), BYTES("a\nb\xef\xbb\xbf") },
    { BYTES("caf\xe9 \x01\n\0\0\0\0\0\0\0\0\0\0"), BYTES("caf\xe9 \x01\n\0\0\0\0\0\0\0\0\0\0") },
    { BYTES("\xff\xfe" "a\0\r\0\n\0\xe9\0\xac\x20\x3d\xd8\x00\xde"), BYTES("a\n\xc3\xa9\xe2\x82\xac\xf0\x9f\x98\x80") },
    { BYTES("\xfe\xff\0a\0\r\0b\xd8\x3d\xde\x00"), BYTES("a\nb\xf0\x9f\x98\x80") },
    { BYTES("h\0z\0 \0" "5\0"), BYTES("hz 5") },
    { BYTES("\0h\0z\0 \0" "5"), BYTES("hz 5") },
};

Test(textfile, the_result_does_not_depend_on_how_the_file_is_split)
{
    enum { FIRST = 4 };
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++) {
        struct bytes saved = texts[i].saved;
        struct buf whole = buf_of(saved), in = BUF_INIT(BUF_UNLIMITED), out = BUF_INIT(BUF_UNLIMITED);
        cr_assert_null(textfile_decode(&whole), "case %zu", i);
        cr_expect(bytes_eq(buf_bytes(&whole), texts[i].decoded), "case %zu", i);
        struct textfile t = { 0 };
        for (size_t at = 0; at < saved.n; at++) {
            (void)buf_append_char(&in, saved.p[at]);
            if (at + 1 >= FIRST)
                cr_assert_null(textfile_feed(&t, &in, at + 1 == saved.n, &out), "case %zu", i);
        }
        cr_expect(bytes_eq(buf_bytes(&out), texts[i].decoded), "case %zu in pieces", i);
        buf_done(&whole);
        buf_done(&in);
        buf_done(&out);
    }
}

Test(textfile, other_files_are_rejected_with_the_cause)
{
    static const struct {
        struct bytes saved;
        const char *cause;
    } files[] = {
        { BYTES("\x1f\x8b\x08\0"), "gzip" },
        { BYTES("PK\x03\x04\x14\0"), "ZIP" },
        { BYTES("{\\rtf1\\ansi hz 5}"), "RTF" },
        { BYTES("\xff\xfe\0\0a\0\0\0"), "UTF-32" },
        { BYTES("\x7f" "ELF\2\1\1\0\0\0\0\0\0\0\0\0\3\0>"), "binary" },
        { BYTES("\xff\xfe" "a\0b"), "not valid UTF-16" },
        { BYTES("\xff\xfe\x00\xdc" "a\0b\0"), "not valid UTF-16" },
    };
    for (size_t i = 0; i < sizeof(files) / sizeof(*files); i++) {
        struct buf text = buf_of(files[i].saved);
        const char *cause = textfile_decode(&text);
        cr_expect(cause && strstr(cause, files[i].cause), "case %zu: %s", i, cause);
        cr_expect(bytes_eq(buf_bytes(&text), files[i].saved));
        buf_done(&text);
    }
}

#define NBSP "\xc2\xa0"

Test(textfile, no_break_spaces_are_replaced_only_where_they_cannot_be_part_of_a_value)
{
    bool converted;
    struct buf text = buf_of(BYTES("save" NBSP "9" NBSP "1\n" NBSP "hz 5\nrequirepass x" NBSP "y\n"));
    cr_assert_null(textfile_decode_commands(&text, &converted));
    cr_expect_str_eq(buf_cstr(&text), "save 9 1\n hz 5\nrequirepass x" NBSP "y\n");
    cr_expect(converted);
    buf_done(&text);
    text = buf_of(BYTES("\xef\xbb\xbf#" NBSP "x\0\0\0\0\0\0\0\0\0\r\nhz 5\r\n"));
    cr_assert_null(textfile_decode_commands(&text, &converted));
    cr_expect_not(converted);
    buf_done(&text);
}

Test(textfile, a_cr_inside_a_command_stays_if_the_file_has_lf)
{
    static const struct {
        const char *in, *out;
        bool converted;
    } cases[] = {
        { "replicaof host\r 6379\r\n", "replicaof host\r 6379\n", false },
        { "requirepass \"a\\\"\rb\r\"\n", "requirepass \"a\\\"\rb\r\"\n", false },
        { "# it's\r requirepass 'x'\rhz 5\n", "# it's\n requirepass 'x'\nhz 5\n", true },
        { "hz 5\r port 1\r", "hz 5\n port 1\n", true },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        bool converted;
        struct buf text = buf_of(bytes_of_str(cases[i].in));
        cr_assert_null(textfile_decode_commands(&text, &converted));
        cr_expect_str_eq(buf_cstr(&text), cases[i].out);
        cr_expect_eq(converted, cases[i].converted, "%zu", i);
        buf_done(&text);
    }
}

Test(textfile, pitfalls_are_found_outside_of_quotes)
{
    cr_expect(strstr(textfile_pitfall(BYTES("requirepass \xe2\x80\x9cx\xe2\x80\x9d")), "typographic quotes"));
    cr_expect(strstr(textfile_pitfall(BYTES("requirepass 'x'" NBSP)), "no-break space"));
    cr_expect(strstr(textfile_pitfall(BYTES("hz 5 # five")), "comment"));
    cr_expect_null(textfile_pitfall(BYTES("requirepass \"a\\\" ' # \xe2\x80\x9c" NBSP "\"")));
    cr_expect_null(textfile_pitfall(BYTES("user x #0123 ~caf\xc3\xa9:*")));
}
