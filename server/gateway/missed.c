/* See missed.h. A record is a prefix that has the command's full name and its further arguments as prefixes. */
#include "server/gateway/missed.h"

#include <limits.h>
#include <stdio.h>

#include "cluster/gateway/frame.h"
#include "common/clock.h"
#include "common/durable.h"
#include "common/memory/alloc.h"
#include "server/base/config.h"
#include "server/base/parts.h"
#include "server/clients/acl.h"
#include "server/clients/wait.h"
#include "server/io.h"
#include "server/loop/supervisor.h"

/* An older gateway that does not reply may still run the command from its socket later, and so in the wrong order. */
enum { STARTING_MS = 10000 };

bool missed_is_change(const struct command_entry *cmd)
{
    return cmd->parent && (command_is(cmd->parent, "config") || command_is(cmd->parent, "acl"));
}

bool missed_record(const char *ip, int port, const struct command_entry *cmd, const struct kept *request)
{
    int number = supervisor_gateway_number(ip, port);
    struct supervised_node *gateway = number ? supervisor_node(supervisor_nodes() + number - 1) : NULL;
    if (!gateway)
        return false;
    if (!supervision_has_ended(gateway->process) && (clock_monotonic_us() / 1000) - gateway->started_ms > STARTING_MS)
        return false;
    struct buf words = BUF_INIT(BUF_UNLIMITED);
    struct buf record = BUF_INIT(BUF_UNLIMITED);
    frame_put_prefix(&words, bytes_of_str(cmd->full_name));
    for (int i = 2; i < request->argc; i++)
        frame_put_prefix(&words, request->argv[i]);
    frame_put_prefix(&record, buf_bytes(&words));
    char path[64];
    (void)snprintf(path, sizeof(path), "../../" GATEWAYS_DIRECTORY "/%d/" MISSED_CHANGES, number);
    bool is_recorded = durable_append(path, buf_bytes(&record)) == 0;
    gateway->missed_changes += is_recorded;
    buf_done(&words);
    buf_done(&record);
    return is_recorded;
}

/* Errors are expected, because the copy may already have the change. Saves and CONFIG RESETSTAT need no repetition. */
static void repeat(struct node *node, struct bytes name, int n, const struct bytes *words)
{
    struct acl *acl = node_acl(node);
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    if (bytes_is(name, "config|set") && n && n % 2 == 0) {
        (void)config_set(node_config(node), n, words, false, NULL, &error);
    } else if (bytes_is(name, "acl|setuser") && n) {
        (void)acl_set(acl, words[0], n - 1, words + 1, &error);
        acl_note_change(acl, true);
    } else if (bytes_is(name, "acl|deluser")) {
        for (int i = 0; i < n; i++)
            (void)acl_delete(acl, words[i]);
        acl_note_change(acl, true);
    } else if (bytes_is(name, "acl|load") && acl_load(acl, &error) == 0) {
        acl_note_change(acl, false);
    }
    buf_done(&error);
}

static void repeat_record(struct node *node, struct bytes record)
{
    struct bytes *words = mem_alloc(((record.n / sizeof(uint64_t)) + 1) * sizeof(*words));
    int n = 0;
    while (frame_take_prefix(&record, &words[n]))
        n++;
    if (n)
        repeat(node, words[0], n - 1, words + 1);
    mem_free(words);
}

void missed_apply(struct node *node)
{
    static uint64_t seen; /* The count never goes back, so a new process looks at the file if it was ever used. */
    static size_t offset;
    if (!supervisor_runs_gateway() || supervisor_state()->missed_changes == seen)
        return;
    uint64_t count = supervisor_state()->missed_changes;
    struct buf file;
    if (io_read_file(MISSED_CHANGES, INT_MAX, &file) < 0)
        return; /* The next iteration tries again. */
    seen = count;
    struct bytes rest = offset < file.n ? bytes_of(file.p + offset, file.n - offset) : BYTES("");
    for (struct bytes record; frame_take_prefix(&rest, &record); offset = file.n - rest.n)
        repeat_record(node, record);
    buf_done(&file);
}
