/* Key files, slot tables, plans on disk: what is read back, what is refused. */
#include <criterion/criterion.h>
#include <stdlib.h>

#include "tools/slots/analyze/keyfile.h"
#include "tools/slots/analyze/planfile.h"

static struct slot_map map;

static FILE *text(const char *s)
{
    return fmemopen((void *)s, strlen(s), "r");
}

struct result {
    bool ok;
    char said[1024]; /* the notes and the error */
    double keys, bytes, ops, bytes_of_tag; /* of the slot of {t} */
};

static struct result read_as(FILE *f, bool slots, struct sheet_options options)
{
    struct result r = { 0 };
    struct sheet_report report = SHEET_REPORT_INIT;
    struct tags *t = tags_new();
    bool memory, ops;
    slot_map_init(&map);
    r.ok = slots ? slotfile_read(f, &options, &map, &report)
                 : keyfile_read(f, &options, t, &map, &memory, &ops, &report);
    (void)snprintf(r.said, sizeof(r.said), "%s%s", buf_cstr(&report.notes), buf_cstr(&report.error));
    for (int slot = 0; slot < SLOTS; slot++) {
        r.keys += map.loads[slot].of[BY_KEYS];
        r.bytes += map.loads[slot].of[BY_MEMORY];
        r.ops += map.loads[slot].of[BY_OPS];
    }
    r.bytes_of_tag = map.loads[key_slot(BYTES("t"))].of[BY_MEMORY];
    sheet_report_done(&report);
    tags_free(t);
    fclose(f);
    return r;
}

static struct result read_keys(const char *s)
{
    return read_as(text(s), false, (struct sheet_options){ 0 });
}

static bool has_key(const char *key)
{
    return map.loads[key_slot(bytes_of_str(key))].of[BY_KEYS] > 0;
}

Test(slots_files, every_form_of_a_key_list_gives_the_same_result)
{
    static const char *const forms[] = {
        "{t}:a\t1200\t1.5\nb\t30\nc\t4\t2",
        "\xef\xbb\xbf{t}:a\t1,200\t1.5\t\r\n\t\t\r\nb\t30\t\r\n   \r\nc\t4 \t2\r\n",
        "Key report\t\t\n\t\t\n{t}:a\t1200\t1.5\nb\t30\t\nc\t4\t2\n",
        "{t}:a,1200,1.5\rb,30,\rc,4,2\r",
        "{t}:a 1200 1.5\nb   30\nc 4 2\n",
        "\"{t}:a\",\"1,200\",\"1.5\"\n,,\n\"b\", 30 ,\"\"\n\"c\",4,2\n",
        "\"{t}:a\"\t\"1200\"\t\"1.5\"\n\"b\"\t30\n\"c\"\t4\t2\n",
        "sep=;\nKeys of today;;\n\nName;Size (bytes);Ops\n{t}:a;1.200;1,5\nb;30;0\nc;4;2\nTotal;1.234;3,5\n",
        "Clef;Taille;Appels\n{t}:a;1\xc2\xa0" "200;1,5\nb;30;\nc;4;2\n",
        ",ops,type,key,size_in_bytes\n0,1.5,hash,{t}:a,1.2E+03\n,ops,type,key,size_in_bytes\n"
        "1,,set,b,30\n2,2,set,c,4\n",
    };
    for (size_t i = 0; i < sizeof(forms) / sizeof(*forms); i++) {
        struct result r = read_keys(forms[i]);
        cr_expect(r.ok && r.keys == 3 && r.bytes == 1234 && r.ops == 3.5 && r.bytes_of_tag == 1200 && has_key("b") &&
                  has_key("c"), "form %zu: %g keys, %g bytes: %s", i, r.keys, r.bytes, r.said);
    }
}

Test(slots_files, keys_can_be_pasted_from_redis_cli)
{
    static const char *const forms[] = {
        "a \"b\"\ncaf\xc3\xa9\n",
        "\"a \\\"b\\\"\"\n\"caf\\xc3\\xa9\"\n",
        "key\n\"a \"\"b\"\"\"\ncaf\xc3\xa9\n",
        "127.0.0.1:6379> keys *\n 9) \"a \\\"b\\\"\"\n10) \"caf\\xc3\\xa9\"\n(0.52s)\n127.0.0.1:6379>\n",
        ("> scan 0\n1) \"17\"\n2) 1) \"a \\\"b\\\"\"\n> scan 17\n1) \"5\"\n2) (empty array)\n"
         "1) \"0\"\n2) 1) \"caf\xc3\xa9\"\n"),
    };
    for (size_t i = 0; i < sizeof(forms) / sizeof(*forms); i++) {
        struct result r = read_keys(forms[i]);
        cr_expect(r.ok && r.keys == 2 && has_key("a \"b\"") && has_key("caf\xc3\xa9"), "form %zu: %s", i, r.said);
    }
}

Test(slots_files, keys_that_contain_separators_stay_whole)
{
    cr_expect(read_keys("tile:3,4\ntile:3,5\ntile:3,6\n").ok && has_key("tile:3,4"));
    cr_expect(read_keys("order 1\norder 2\n").ok && has_key("order 1"));
    cr_expect(read_keys("a\nb\nx,1\nc;d\n#e\n").keys == 5 && has_key("x,1") && has_key("#e"));
    cr_expect(read_keys("a,1\t5\nb,2\t5\n").bytes == 10 && has_key("a,1"));
    cr_expect(read_keys("a\nkey\n\"b\"\n").keys == 3 && has_key("key") && has_key("\"b\""));
    struct result r = read_keys("a,1\nb,2\n");
    cr_expect(has_key("a") && strstr(r.said, "--input plain"), "%s", r.said);
    r = read_as(text("key\na,1\n\"b\"\t1.200\n \n"), false, (struct sheet_options){ SHEET_PLAIN });
    cr_expect(r.keys == 4 && r.bytes == 1.2 && has_key("a,1") && has_key("\"b\"") && !r.said[0]);
    cr_expect_eq(read_as(text("a,1\na,2\n"), false, (struct sheet_options){ SHEET_CSV }).bytes, 3);
}

Test(slots_files, a_long_list_is_read_in_pieces)
{
    enum { KEYS = 40000 };
    FILE *f = tmpfile();
    fputs("\xff\xfe", f);
    for (int i = 0; i < KEYS; i++) {
        char line[32];
        (void)snprintf(line, sizeof(line), "k%d,2\r\n", i);
        for (const char *p = line; *p; p++)
            (void)fwrite((char[]){ *p, 0 }, 1, 2, f);
    }
    rewind(f);
    struct result r = read_as(f, false, (struct sheet_options){ 0 });
    cr_expect(r.ok && r.keys == KEYS && r.bytes == 2 * KEYS, "%s", r.said);
}

Test(slots_files, errors_in_key_lists_name_the_line_and_the_cause)
{
    static const char *const bad[][2] = {
        { "a\nk\tx", "line 2: 'x' is not a number" },
        { "a\nk\t1\t2\t3", "line 2: the line has more than 3 cells" },
        { "a\nk\t-1", "line 2: '-1' is not" },
        { "a\nk\t1e99", "line 2: '1e99' is not" },
        { "a\nk\tnan", "line 2: 'nan' is not" },
        { "k\t12 kB\na\t1", "line 1: '12 kB' is not" },
        { "a\t5\nk\t1.200", "line 2: '1.200' can have a decimal mark or a thousands separator" },
        { "a\t1,5\nk\t2.5", "line 2: '2.5' does not use ','" },
        { "key,bytes\n\"a,1\n", "line 2: a quote is not closed" },
        { "\"a\",\"b\",\"c\"\n", "line 1: the line has several quoted values" },
        { "1) \"a\"\nb\n", "line 2: 'b' is not a key as redis-cli prints it" },
        { "\x1f\x8b\x08", "gzip" },
        { " \n\n", "no keys" },
        { "```csv\nkey,bytes\n```\n", "no keys" },
    };
    for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++) {
        struct result r = read_keys(bad[i][0]);
        cr_expect(!r.ok && strstr(r.said, bad[i][1]), "%s: %s", bad[i][0], r.said);
    }
    cr_expect_eq(read_as(text("k\t1.200"), false, (struct sheet_options){ .decimal_mark = ',' }).bytes, 1200);
    cr_expect_eq(read_keys("a\t1.250\nb\t0.750\n").bytes, 2);
}

Test(slots_files, every_form_of_a_slot_table_gives_the_same_result)
{
    static const char *const forms[] = {
        "# slot owner keys\n0 a 5 250000\n1 b 6\n\n2 - 7 1 2 3\n",
        "0\t\ta 5 250000 # large\n  1 b\t6 hot\n2 - 7 1 2 3 4 5\n",
        "\xef\xbb\xbfSlot table\n\n0\ta\t5\t250,000\t\r\n1\tb\t6\r\n2\t-\t7\t1\t2\t3\r\n",
        "slot\towner\tkeys\tbytes\tcpu\tops\n0\ta\t5\t250 000\n1\tb\t6\t\t0\n2\t-\t7\t1\t2\t3\n",
        "0,\"a\",5,\"250,000\",,\n,,,,,\n1,b,6,,,\n2,-,7,1,2,3\n",
        "Node;Slot;Ops;Keys;Memory\na;0;0,0;5;250.000\nb;1;;6;\n-;2;3;7;1\n",
    };
    for (size_t i = 0; i < sizeof(forms) / sizeof(*forms); i++) {
        struct result r = read_as(text(forms[i]), true, (struct sheet_options){ 0 });
        cr_expect(r.ok && r.keys == 18 && r.bytes == 250001 && r.ops == 3, "form %zu: %s", i, r.said);
        cr_expect(map.masters_n == 2 && map.owner[0] == 0 && map.owner[1] == 1 && map.owner[2] == -1, "form %zu", i);
        slot_map_done(&map);
    }
}

Test(slots_files, errors_in_slot_tables_name_the_line_and_the_cause)
{
    static const char *const bad[][2] = {
        { "16384 a 1", "line 1: '16384' is not a slot" },
        { "-1 a 1\n0 a 1", "line 1: '-1' is not a number" },
        { "0 a", "line 1: a value is missing" },
        { "0 a x", "line 1: 'x' is not a number" },
        { "0 a 1\n0 b 1", "line 2: slot 0 is listed twice" },
        { "0 a 1\n#DIV/0! a 1", "line 2: '#DIV/0!' is not a number" },
        { "#N/A,a,1\n0,a,1\n1,a,1", "line 1: '#N/A' is not a number" },
        { "0 a 1 #REF! 5", "line 1: '#REF!' is not a number" },
        { "slot,keys,bytes\n0,1,100\n1,2,200", "the header in line 1 lacks a required column" },
        { "0 a -1", "line 1: '-1' is not a number" },
        { "0 a 1 5 MB", "line 1: 'MB' is not a number" },
        { "0 a 1 250 000", "line 1: '250 000' can be one number or two" },
        { "0\ta\t1\t250 500", "line 1: '250 500' can be one number or two" },
        { "0 a 1 250.000", "line 1: '250.000' can have a decimal mark" },
        { "hello", "line 1: 'hello' is not a number" },
        { "#", "no slot" },
    };
    for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++) {
        struct result r = read_as(text(bad[i][0]), true, (struct sheet_options){ 0 });
        cr_expect(!r.ok && strstr(r.said, bad[i][1]), "%s: %s", bad[i][0], r.said);
        slot_map_done(&map);
    }
}

Test(slots_files, a_plan_is_worked_off_line_by_line)
{
    char *written = NULL;
    size_t n = 0;
    slot_map_init(&map);
    (void)slot_map_add_master(&map, "aaaa", "", 0);
    (void)slot_map_add_master(&map, "bbbb", "10.0.0.2", 7001);
    struct move moves[2] = { { 7, 0, 1 }, { 16383, -1, 0 } };
    struct plan plan = { .moves = moves, .moves_n = 2 };
    FILE *f = open_memstream(&written, &n);
    cr_assert_eq(planfile_write(f, &map, &plan, "::1", 7000), 0);
    fprintf(f, "done 16383\ndone 7"); /* cut off: not done */
    fclose(f);
    struct planfile p;
    long line;
    f = text(written);
    cr_assert(planfile_read(f, &p, &line), "line %ld", line);
    cr_assert_eq(p.seeds_n, 2);
    cr_expect_str_eq(p.seeds[0].host, "::1");
    cr_expect_eq(p.seeds[0].port, 7000);
    cr_expect_str_eq(p.seeds[1].host, "10.0.0.2");
    cr_expect_eq(p.seeds[1].port, 7001);
    cr_assert_eq(p.moves_n, 2);
    cr_expect(p.moves[0].slot == 7 && !p.moves[0].done && strcmp(p.moves[0].to, "bbbb") == 0);
    cr_expect(p.moves[1].slot == 16383 && p.moves[1].done && strcmp(p.moves[1].from, "-") == 0);
    planfile_done(&p);
    fclose(f);
    free(written);
    slot_map_done(&map);
}

Test(slots_files, a_plan_reads_the_same_after_an_editor_has_saved_it)
{
    static const char *const files[] = {
        "ouro-slots plan 1\nseed h 1\nmove 1 a b\nmove 12 a b",
        "\xEF\xBB\xBFouro-slots plan 1 \r\n\r\nseed h 1\r\n  move 1 a b\t\r\nmove 12 a b \r\n\r\n",
    };
    for (int i = 0; i < 2; i++) {
        struct planfile p;
        long line;
        FILE *f = text(files[i]);
        cr_assert(planfile_read(f, &p, &line), "file %d, line %ld", i, line);
        cr_expect(p.moves_n == 2 && p.moves[1].slot == 12 && strcmp(p.moves[1].to, "b") == 0);
        cr_expect(p.size == (long)strlen(files[i]) && p.lacks_newline == !i);
        planfile_done(&p);
        fclose(f);
    }
}

Test(slots_files, a_plan_may_end_in_zeros_but_not_contain_them)
{
    static const char whole[] = "ouro-slots plan 1\nseed h 1\nmove 1 a b\nmove 12 a b\n";
    char file[4096] = "";
    struct planfile p;
    long line;
    (void)snprintf(file, sizeof(file), "%sdone 1", whole);
    for (int damaged = 0; damaged < 2; damaged++) {
        file[sizeof(file) - 1] = damaged ? '\n' : '\0';
        FILE *f = fmemopen(file, sizeof(file), "r");
        cr_expect_eq(planfile_read(f, &p, &line), !damaged);
        cr_expect(p.size == (long)strlen(whole) && !p.moves[0].done);
        planfile_done(&p);
        fclose(f);
    }
}

Test(slots_files, what_is_no_plan_is_refused)
{
    static const char *const bad[] = {
        "", "hello\n", "ouro-slots plan 2\nseed h 1\n", "ouro-slots plan 1\n", "ouro-slots plan 1\nseed h 99999\n",
        "ouro-slots plan 1\nseed h 1\nmove 16384 a b\n", "ouro-slots plan 1\nseed h 1\ndone 3\n",
        "ouro-slots plan 1\nseed h 1\nwhat\n",
    };
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        struct planfile p;
        long line;
        FILE *f = bad[i][0] ? text(bad[i]) : text("\n");
        cr_expect_not(planfile_read(f, &p, &line), "'%s'", bad[i]);
        planfile_done(&p);
        fclose(f);
    }
}
