/* Copies function libraries to a new shard (see join.h). Slot migrations move only keys. */
#include "join.h"

static const redisReply *find_library(const redisReply *list, const char *name)
{
    for (size_t i = 0; i < list->elements; i++)
        if (strcmp(reply_text(list->element[i], "library_name"), name) == 0)
            return list->element[i];
    return NULL;
}

static bool load_missing(struct member *to, const struct member *from, const redisReply *wanted)
{
    redisReply *present = member_ask(to, "FUNCTION LIST WITHCODE");
    if (!present)
        return fleet_fail(to->fleet, "cannot copy the cluster's functions: %s", to->error);
    bool ok = true;
    for (size_t i = 0; ok && i < wanted->elements; i++) {
        const char *name = reply_text(wanted->element[i], "library_name");
        const redisReply *code = reply_field(wanted->element[i], "library_code"), *has = find_library(present, name);
        if (!code || !code->str)
            ok = fleet_fail(to->fleet, "%s did not return the code of the function library %s", from->address, name);
        else if (!has && !member_try(to, "FUNCTION LOAD %b", code->str, code->len))
            ok = fleet_fail(to->fleet, "cannot copy the function library %s: %s", name, to->error);
        else if (!has)
            progress_step("Copy the function library %s to %s", name, to->address);
        else if (strcmp(reply_text(has, "library_code"), code->str) != 0)
            progress_warn("%s has another version of the function library %s than %s; use FUNCTION LOAD REPLACE to "
                          "make them equal", to->address, name, from->address);
    }
    freeReplyObject(present);
    return ok;
}

bool join_copy_libraries(struct fleet *f, struct member *to)
{
    EACH_MEMBER(f, from) {
        if (!from->slots || from == to)
            continue;
        redisReply *wanted = member_ask(from, "FUNCTION LIST WITHCODE");
        if (!wanted && strstr(from->error, "NOPERM")) {
            progress_warn("No functions are copied from %s", from->error);
            continue;
        }
        if (!wanted && strstr(from->error, "unknown command")) /* Redis 6 has no functions. */
            continue;
        if (!wanted)
            return fleet_fail(f, "cannot copy the cluster's functions: %s", from->error);
        bool ok = !wanted->elements || load_missing(to, from, wanted);
        freeReplyObject(wanted);
        if (!ok)
            return false;
    }
    return true;
}
