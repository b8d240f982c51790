/* The format of strong.conf, and the text forms of membership.h that it shares with the stream. */
#include "replication/strong_file.h"

#include <criterion/criterion.h>

#include "common/crc64.h"

/* Every later release must read this file. */
static const char version_1[] = "# Ouro writes this file. Do not edit it or restore it from a backup.\n"
                                "ouro-strong 1\n"
                                "membership 5a:7:1000:a1,b2,+c3:e1,e2,a1\n"
                                "committed 5a:6:1000:a1,b2:e1,e2,a1\n"
                                "incarnation b2\n"
                                "joined 3\n"
                                "retired b1:a1,c2\n"
                                "contested a1\n"
                                "durable f00d\n"
                                "clean f00e:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa:90:120\n"
                                "checksum 450556232c1e7d8e\n";

Test(strong_file, version_1_is_read_and_written)
{
    struct strong_file f;
    struct arena arena = { 0 };
    cr_assert_null(strong_file_parse(bytes_of_str(version_1), &f));
    cr_assert(f.membership.shard == 0x5a && f.membership.number == 7 && f.membership.timeout_ms == 1000);
    cr_assert(membership_is_full(&f.membership, 0xb2) && !membership_is_full(&f.membership, 0xc3));
    cr_assert(f.committed.number == 6 && f.committed.n == 2 && f.joined == 3);
    cr_assert(f.incarnation == 0xb2 && f.contested == 0xa1 && f.durable == 0xf00d);
    cr_assert(retirement_tells(&f.retired, 0xc2) && !retirement_tells(&f.retired, 0xc3));
    cr_assert(f.clean.files_id == 0xf00e && f.clean.last_change == 90 && f.clean.offset == 120);
    cr_assert_str_eq(strong_file_format(&f, &arena).p, version_1);
    arena_done(&arena);
}

Test(strong_file, the_slot_record_of_an_earlier_release_is_skipped)
{
    struct strong_file f;
    struct arena arena = { 0 };
    struct bytes text = BYTES("ouro-strong 1\nmembership 5a:7:1000:a1,b2:e1\nrecord slots,0-99\nincarnation b2\n");
    text = arena_printf(&arena, "%schecksum %016llx\n", text.p, (unsigned long long)crc64(0, text));
    cr_assert_null(strong_file_parse(text, &f));
    cr_assert_eq(f.incarnation, 0xb2);
    arena_done(&arena);
}

Test(strong_file, every_truncation_and_every_changed_bit_is_detected)
{
    struct strong_file f;
    char text[sizeof(version_1)];
    size_t size = sizeof(version_1) - 1, first = strcspn(version_1, "\n") + 1;
    for (size_t n = 0; n < size - 1; n++)
        cr_assert_not_null(strong_file_parse(bytes_of(version_1, n), &f), "%zu bytes", n);
    for (size_t bit = 8 * first; bit < 8 * (size - 1); bit++) {
        memcpy(text, version_1, size);
        text[bit / 8] ^= (char)(1 << bit % 8);
        cr_assert_not_null(strong_file_parse(bytes_of(text, size), &f), "bit %zu", bit);
    }
}

Test(strong_file, errors_name_the_cause)
{
    static const char *const cases[][2] = {
        { "\n# nothing\n", "is empty" },
        { "port 6379\n", "does not start with \"ouro-strong 1\"" },
        { "ouro-strong 2\n", "was written by a newer release" },
        { "ouro-strong 1\nincarnation b2\n", "is truncated" },
        { "ouro-strong 1\nchecksum 1\n", "has a wrong checksum" },
    };
    struct strong_file f;
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
        cr_assert_str_eq(strong_file_parse(bytes_of_str(cases[i][0]), &f), cases[i][1]);
}

Test(strong_file, invalid_memberships_are_rejected)
{
    static const char *const cases[] = {
        "",
        "0:1:1000:a:b",
        "5:-1:1000:a:b",
        "5:1:1:a:b",
        "5:1:1000:a,a:b",
        "5:1:1000:a,0:b",
        "5:1:1000:+a:b",
        "5:1:1000:a:",
        "5:1:1000:a:b,b",
        "5:1:1000:a:1,2,3,4,5,6",
        "5:1:1000:1,2,3,4,5,6,7,8,9,a,b,c,d,e,f,10,11:b",
        "5:1:1000:12345678901234567:b",
    };
    struct membership m;
    cr_assert(membership_parse(BYTES("5:1:1000:a:b:a later field"), &m));
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
        cr_assert_not(membership_parse(bytes_of_str(cases[i]), &m), "%s", cases[i]);
}
