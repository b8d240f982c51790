/* Compares the settings of all reachable nodes. */
#pragma once

#include "settings.h"

/* The settings of one kind on each member, at the member's index. */
struct survey {
    struct fleet *fleet;
    enum setting_kind kind;
    int n;
    struct keyset *of;
    bool *known;         /* The member has answered. Only masters with slots are asked for libraries. */
    struct keyset names; /* of all members */
};

void survey_take(struct survey *, struct fleet *, enum setting_kind);
void survey_done(struct survey *);
/* Whether two members have the same setting. A directive that one of them does not support counts as equal. */
bool survey_agrees(const struct survey *, struct bytes name, int a, int b);
bool survey_differs(const struct survey *, struct bytes name, bool among_masters);
/* Appends each value with at most `nodes_max` of the nodes that have it. */
void survey_describe(const struct survey *, struct bytes name, int nodes_max, struct buf *);
void survey_json(const struct survey *, struct bytes name, struct json *);

/* Reports each difference in users, libraries and shared directives as complete sentences. */
typedef void drift_report(void *context, const char *text);
void drift_find(struct fleet *, drift_report *, void *context);
void drift_warn(struct fleet *);
