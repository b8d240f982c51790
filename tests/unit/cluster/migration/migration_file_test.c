/* The migration file: what it records, and what a node makes of one that does not match its nodes.conf. */
#include "cluster/migration/migration_job.h"
#include "tests/unit/cluster/migration/migration_harness.h"

#define EXPORT_LINE(flags, epoch) A " migration " flags "," JOB "," C ",,5-6 epoch " epoch "\n"

TestSuite(migration_file, .fini = end);

Test(migration_file, reads_the_lines_that_an_earlier_release_wrote_into_nodes_conf)
{
    begin(THREE_MASTERS "vars unclaimed 10921-10923,16383-16383\nvars migration eo," JOB "," C "," C ",5-6\n");
    cr_assert(cluster_serves(m->migrations.held, 5));
    cr_assert_str_eq(migration_file(), A " unclaimed 10921-10921 owner " B "\n"
                                       A " unclaimed 10922-10923,16383-16383 owner " C "\n"
                                       A " migration eo," JOB "," C "," C ",5-6 epoch 1\n");
    cr_assert_null(strstr(memory_of().p, "migration"));
    cr_assert_null(strstr(memory_of().p, "unclaimed"));
}

Test(migration_file, a_crash_during_the_upgrade_leaves_the_job_in_both_files)
{
    begin_with_migrations(THREE_MASTERS "vars migration eo," JOB "," C ",,5-6\n", EXPORT_LINE("eo", "1"));
    cr_assert_eq(migration_running(m), 1);
}

Test(migration_file, embedded_lines_are_read_back)
{
    struct buf conf = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append_str(&conf, THREE_MASTERS);
    migration_file_embed(BYTES(A " unclaimed 16383-16383 owner " C "\n" EXPORT_LINE("eo", "1")), &conf);
    begin(buf_cstr(&conf));
    cr_assert(cluster_serves(m->migrations.held, 5));
    cr_assert(bit_get(m->unclaimed, 16383));
    buf_done(&conf);
}

Test(migration_file, an_export_counts_until_the_save_that_replaces_it_completes)
{
    struct buf merged = BUF_INIT(BUF_UNLIMITED);
    migration_file_merge(BYTES(EXPORT_LINE("eo", "1") A " unclaimed 16383-16383 owner " C "\n"),
                         BYTES(A " unclaimed 16383-16383 owner " C "\n"
                               A " migration ioc," JOB "," B ",,5-5 epoch 1\n"),
                         &merged);
    cr_assert_str_eq(buf_cstr(&merged), EXPORT_LINE("eo", "1") A " unclaimed 16383-16383 owner " C "\n"
                                        A " migration ioc," JOB "," B ",,5-5 epoch 1\n");
    begin_with_migrations(THREE_MASTERS, buf_cstr(&merged));
    cr_assert_eq(migration_running(m), 1);
    cr_assert(job().exports);
    buf_done(&merged);
}

Test(migration_file, skips_lines_of_another_node_of_another_owner_and_of_an_unknown_kind)
{
    begin_with_migrations(THREE_MASTERS, B " migration eo," JOB "," C ",,5-6 epoch 1\r\n"
                                         A " unclaimed 16383-16383 owner " B "\n\n"
                                         A " later 1 2 3\n");
    cr_assert_str_eq(migration_file(), "");
}

Test(migration_file, a_recorded_success_does_not_count_once_the_shard_has_a_higher_epoch)
{
    begin_with_migrations(THREE_MASTERS, EXPORT_LINE("eod", "1"));
    cr_assert(job_of_slot(m, 5)->decided);
    end();
    begin_with_migrations(THREE_MASTERS, EXPORT_LINE("eod", "0"));
    cr_assert_not(job_of_slot(m, 5)->decided);
}

Test(migration_file, a_malformed_line_is_named)
{
    static const char *const texts[] = { "\nvars migration\n", "\n" A "\n", "\n" EXPORT_LINE("x", "1"),
                                         "\n" EXPORT_LINE("e", ""), "\n" A " unclaimed 5-4 owner -\n",
                                         "\n" A " unclaimed 4-5\n", "\n" A " unclaimed 4-5 owner aa" };
    begin(THREE_MASTERS);
    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++) {
        const char *error;
        cr_assert_not(migration_file_load(m, bytes_of_str(texts[i]), &error), "%s", texts[i]);
        cr_assert_not_null(strstr(error, "line 2 is "), "%s", error);
    }
}
