/* Saving nodes.conf, and removing the migration file of an earlier release. */
#include "server/drivers/cluster/nodes_file.h"

#include <criterion/criterion.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

#define ME     "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
#define CONF   ME " 127.0.0.1:7000@17000 myself,master - 0 0 1 connected\n"

static char directory[64], conf[128], migrations[128];
static struct nodes_file *file;

static void setup(void)
{
    (void)snprintf(directory, sizeof directory, "/tmp/ouro-nodes-file-XXXXXX");
    cr_assert_not_null(mkdtemp(directory));
    (void)snprintf(conf, sizeof conf, "%s/nodes.conf", directory);
    (void)snprintf(migrations, sizeof migrations, "%s/nodes.conf.migrations", directory);
    cr_assert_eq(nodes_file_open(conf, &file), 0);
}

static void teardown(void)
{
    nodes_file_close(file);
    char spare[sizeof conf + 8];
    (void)snprintf(spare, sizeof spare, "%s.spare", conf);
    (void)unlink(spare);
    (void)unlink(conf);
    (void)unlink(migrations);
    (void)rmdir(directory);
}

TestSuite(nodes_file, .init = setup, .fini = teardown);

static int save(bool durable)
{
    nodes_file_put(file, BYTES(CONF), durable);
    return nodes_file_write(file);
}

static int save_with_limit(int resource, rlim_t limit, bool durable)
{
    struct rlimit old;
    (void)signal(SIGXFSZ, SIG_IGN);
    cr_assert_eq(getrlimit(resource, &old), 0);
    cr_assert_eq(setrlimit(resource, &(struct rlimit){ limit, old.rlim_max }), 0);
    int r = save(durable);
    cr_assert_eq(setrlimit(resource, &old), 0);
    return r;
}

Test(nodes_file, an_old_migration_file_stays_until_nodes_conf_has_been_written)
{
    struct cluster *machine = cluster_new(&(struct cluster_config){ .node_timeout_ms = 1000 }, 1);
    cr_assert_eq(save(true), 0);
    cr_assert_eq(io_replace_file(migrations, BYTES(ME " left 7\n"), 0644), 0);
    cr_assert_eq(nodes_file_load(file, machine, 1, 1), 0);
    cr_assert_eq(save_with_limit(RLIMIT_FSIZE, 1024, false), -EFBIG); /* nodes.conf is padded to a page. */
    cr_assert_eq(access(migrations, F_OK), 0);
    cr_assert_eq(save(false), 0);
    cr_assert_eq(access(migrations, F_OK), -1);
    cluster_free(machine);
}

/* As on a full disk, no file can be created, but nodes.conf can be overwritten. */
Test(nodes_file, a_save_without_sync_needs_no_new_file)
{
    cr_assert_eq(save(true), 0);
    cr_assert_eq(save_with_limit(RLIMIT_NOFILE, 0, false), 0);
}
