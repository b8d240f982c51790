/* Remembers in the target that an import has finished, so that repeating the command destroys nothing (see import.h).
 *
 * The record must not be part of the data, and must work with every server. It is therefore a set of facts in the
 * script cache of the target's nodes, each a script that is only a comment. A fact cannot be deleted, so the imports
 * into one selection of keys are numbered, and only the facts of the last one count. If all nodes have restarted, the
 * pause of the source still reveals a cutover. */
#include <inttypes.h>

#include "common/sha.h"
#include "import.h"

enum fact { STARTED, FINISHED, OF_THIS_SOURCE, NOT_WRITTEN_SINCE };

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
        (void)buf_printf(text, " from %s%s", im->source->owner[0]->run_id, im->o->follow ? " with a cutover" : "");
        for (int i = 0; i < map->n; i++)
            (void)buf_printf(text, " %d", map->from[i]);
    }
    if (fact == NOT_WRITTEN_SINCE)
        (void)buf_printf(text, " after %" PRId64 " writes", import_count_writes(im, m, true));
}

static bool node_knows(struct import *im, struct member *m, int number, enum fact fact)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    char sha[2 * SHA1_BYTES];
    format_fact(im, m, number, fact, &text);
    sha1_hex(sha, buf_bytes(&text));
    buf_done(&text);
    struct reply *r = member_ask(m, "SCRIPT EXISTS %b", sha, sizeof(sha));
    bool known = r && r->elements == 1 && r->element[0]->integer;
    reply_free(r);
    return known;
}

static bool is_known(struct import *im, int number, enum fact fact)
{
    EACH_MEMBER(im->target, m)
        if (m->reachable && node_knows(im, m, number, fact))
            return true;
    return false;
}

static bool record(struct import *im, enum fact fact)
{
    bool recorded = false;
    EACH_MEMBER(im->target, m) {
        if (!m->reachable || (fact == NOT_WRITTEN_SINCE && m->replica))
            continue;
        struct buf text = BUF_INIT(BUF_UNLIMITED);
        format_fact(im, m, im->number, fact, &text);
        recorded |= member_try(m, "SCRIPT LOAD %b", text.p, text.n);
        buf_done(&text);
    }
    return recorded;
}

/* Returns 0 if there was none. */
static int last_number(struct import *im)
{
    int number = 0;
    while (is_known(im, number + 1, STARTED))
        number++;
    return number;
}

void import_record_start(struct import *im)
{
    im->number = last_number(im) + 1;
    (void)record(im, STARTED);
}

void import_record_finish(struct import *im)
{
    if (!record(im, NOT_WRITTEN_SINCE) || !record(im, OF_THIS_SOURCE) || !record(im, FINISHED))
        progress_warn("cannot record in the target that the import has finished, which requires SCRIPT LOAD");
}

static bool is_unchanged_since(struct import *im, int number)
{
    EACH_MASTER(im->target, m)
    {
        if (import_count_writes(im, m, true) < 0 || !node_knows(im, m, number, NOT_WRITTEN_SINCE))
            return false;
    }
    return true;
}

enum import_history import_read_history(struct import *im)
{
    int number = last_number(im);
    if (number && !is_known(im, number, FINISHED))
        return IMPORT_UNFINISHED;
    bool paused = im->o->follow && import_source_is_paused(im);
    if (!number)
        return paused ? IMPORT_PROBABLY_CUT_OVER : IMPORT_UNKNOWN;
    bool unchanged = is_unchanged_since(im, number);
    if (is_known(im, number, OF_THIS_SOURCE) && (im->o->follow ? paused : unchanged && !im->o->flush))
        return IMPORT_DONE;
    return unchanged ? IMPORT_REPLACEABLE : IMPORT_IN_USE;
}
