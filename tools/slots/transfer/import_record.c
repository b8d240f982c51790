/* Remembers in the target that an import has finished, so that repeating the command destroys nothing (see import.h).
 *
 * The record must not be part of the data, and must work with every server. It is therefore a set of facts, each a
 * note on the target's nodes (see masters.h). A fact cannot be deleted, so the imports into one selection of keys are
 * numbered, and only the facts of the last one count.
 *
 * Ouro also saves the last import's stage on disk: twice its number, plus one once it has finished. The other facts
 * must not survive a restart, which can lose keys and resets the counts of writes. If a master without that ability may
 * have lost its notes, the target counts as in use, because its keys cannot tell an interrupted import from a finished
 * one whose clients have deleted some.
 *
 * Stages cannot be listed, so a node that joins later does not get them. It only saves that it has missed some. */
#include <inttypes.h>

#include "common/sha.h"
#include "import.h"

enum { EMPTY_AOF_MAX = 300 };

#define COVERAGE "ouro-slots-imports"
enum coverage { NO_IMPORTS, MISSED_IMPORTS, SAW_IMPORTS };

enum fact { STARTED, FINISHED, OF_THIS_SOURCE, NOT_WRITTEN_SINCE };

/* A cutover stays complete only until the source accepts a write. */
static int64_t count_source_writes(struct import *im)
{
    int64_t writes = 0;
    for (int i = 0; i < im->n; i++)
        writes += import_count_writes(im, im->shards[i].master, true);
    return writes;
}

static void format_fact(struct import *im, struct member *m, int number, enum fact fact, struct buf *text)
{
    const struct database_map *map = &im->o->databases;
    (void)buf_printf(text, "-- ouro-slots import %d, fact %d, into", number, (int)fact);
    for (int i = 0; i < map->n; i++)
        (void)buf_printf(text, " %d", map->to[i]);
    char match[2 * SHA1_BYTES];
    sha1_hex(match, bytes_of_str(im->o->match ? im->o->match : "*"));
    (void)buf_printf(text, " %.*s", (int)sizeof(match), match);
    if (fact == OF_THIS_SOURCE) {
        (void)buf_printf(text, " from %s", im->source->owner[0]->run_id);
        if (im->o->follow)
            (void)buf_printf(text, " with a cutover after %" PRId64 " writes", count_source_writes(im));
        for (int i = 0; i < map->n; i++)
            (void)buf_printf(text, " %d", map->from[i]);
    }
    if (fact == NOT_WRITTEN_SINCE)
        (void)buf_printf(text, " after %" PRId64 " writes", import_count_writes(im, m, true));
}

/* Only NOT_WRITTEN_SINCE differs between the nodes, so `m` may be NULL for the other facts, to address all nodes. */
static bool ask_nodes(struct import *im, struct member *m, int number, enum fact fact,
                      bool (*ask)(struct member *, const char *))
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    bool any = false;
    format_fact(im, m, number, fact, &text);
    EACH_MEMBER(im->target, node)
        if (node->reachable && (!m || node == m))
            any |= ask(node, buf_cstr(&text));
    buf_done(&text);
    return any;
}

static bool is_known(struct import *im, int number, enum fact fact)
{
    return ask_nodes(im, NULL, number, fact, member_has_note);
}

static bool record(struct import *im, enum fact fact)
{
    return ask_nodes(im, NULL, im->number, fact, member_add_note);
}

/* Saves the number, or reads it if it is 0. Returns -1 if the node cannot. */
static int ask_number(struct member *m, const char *name, int number)
{
    bool may_know = m->reachable && info_find(m->info, "ouro_version");
    const char *command = number ? "REPLICATION NOTE %s %d" : "REPLICATION NOTE %s";
    struct reply *r = may_know ? member_ask(m, command, name, number) : NULL;
    if (may_know && !r && number && m->cause != CAUSE_UNKNOWN_COMMAND && m->cause != CAUSE_UNKNOWN_SUBCOMMAND)
        progress_warn("cannot save the record of an import, so a restart erases it: %s", m->error);
    number = r && r->integer < INT32_MAX / 2 ? (int)r->integer : -1;
    reply_free(r);
    return number;
}

/* Returns the best coverage of any node. */
static int read_coverage(struct fleet *f)
{
    int best = NO_IMPORTS;
    EACH_MEMBER(f, m) {
        int own = best == SAW_IMPORTS ? best : ask_number(m, COVERAGE, 0);
        best = own > best ? own : best;
    }
    return best;
}

void import_record_new_nodes(struct fleet *f)
{
    if (f->o->dry_run || read_coverage(f) == NO_IMPORTS)
        return;
    EACH_MEMBER(f, m)
        if (m->named && !m->slots && !m->replica)
            (void)ask_number(m, COVERAGE, MISSED_IMPORTS);
}

static int ask_stage(struct import *im, struct member *m, int stage)
{
    struct buf name = BUF_INIT(BUF_UNLIMITED);
    format_fact(im, m, 0, STARTED, &name);
    int saved = ask_number(m, buf_cstr(&name), stage);
    if (stage && saved > 0 && ask_number(m, COVERAGE, 0) == NO_IMPORTS)
        (void)ask_number(m, COVERAGE, SAW_IMPORTS);
    buf_done(&name);
    return saved;
}

/* Returns the highest stage of any node. */
static int ask_all_for_stage(struct import *im, int stage)
{
    int highest = 0;
    EACH_MEMBER(im->target, m) {
        int own = ask_stage(im, m, stage);
        highest = own > highest ? own : highest;
    }
    return highest;
}

/* Returns 0 if there was none. */
static int last_number(struct import *im)
{
    int number = ask_all_for_stage(im, 0) / 2;
    while (is_known(im, number + 1, STARTED))
        number++;
    return number;
}

/* An interrupted merge must not let --flush delete the keys that it was meant to keep. */
void import_record_start(struct import *im)
{
    im->number = last_number(im) + 1;
    if (import_merges(im))
        return;
    (void)ask_all_for_stage(im, 2 * im->number);
    (void)record(im, STARTED);
}

void import_record_finish(struct import *im)
{
    bool saved = ask_all_for_stage(im, 2 * im->number + 1);
    EACH_MASTER(im->target, m) {
        (void)ask_nodes(im, m, im->number, NOT_WRITTEN_SINCE, member_add_note);
    }
    if (!(record(im, OF_THIS_SOURCE) && record(im, FINISHED) && record(im, STARTED)) && !saved)
        progress_warn("cannot record in the target that the import has finished, which requires SCRIPT LOAD");
}

static bool is_unchanged_since(struct import *im, int number)
{
    EACH_MASTER(im->target, m) {
        if (import_count_writes(im, m, true) < 0 || !ask_nodes(im, m, number, NOT_WRITTEN_SINCE, member_has_note))
            return false;
    }
    return true;
}

/* Whether all nodes that saw an import have left, or a master that cannot save a stage has loaded its keys from a file
 * or a node, or has run SCRIPT FLUSH. */
static bool may_have_lost_notes(struct import *im)
{
    bool lost = read_coverage(im->target) == MISSED_IMPORTS;
    EACH_MASTER(im->target, m) {
        if (ask_stage(im, m, 0) >= 0)
            continue;
        struct reply *statistics = member_ask(m, "INFO commandstats");
        lost |= info_number(m->info, "rdb_last_load_keys_loaded") > 0 ||
                info_number(m->info, "aof_base_size") > EMPTY_AOF_MAX ||
                (statistics && info_find(statistics->str, "cmdstat_script|flush"));
        reply_free(statistics);
    }
    return lost;
}

enum import_history import_read_history(struct import *im)
{
    int number = last_number(im);
    if (number && ask_all_for_stage(im, 0) != 2 * number + 1 && !is_known(im, number, FINISHED))
        return IMPORT_UNFINISHED;
    bool paused = im->o->follow && import_source_is_paused(im);
    if (!number && paused)
        return IMPORT_PROBABLY_CUT_OVER;
    if (!number)
        return im->o->flush && may_have_lost_notes(im) ? IMPORT_POSSIBLY_IN_USE : IMPORT_UNKNOWN;
    bool unchanged = is_unchanged_since(im, number);
    if (is_known(im, number, OF_THIS_SOURCE) && (im->o->follow ? paused : unchanged && !im->o->flush))
        return IMPORT_DONE;
    return unchanged ? IMPORT_REPLACEABLE : IMPORT_IN_USE;
}
