/* Decides which calls of a script can be answered before they have run, so that they can be queued and sent together.
 *
 * Such a call must be unable to fail, and its reply must be either unused or known. The decision depends only on the
 * script's calls and their replies, so a recovery repeats it. Changing these rules needs a new PROGRAM_VERSION. */
#pragma once

#include "common/table/table.h"
#include "server/gateway/program/instruction.h"

/* What is known about some keys of one database. It holds only while the script has their locks to itself. */
struct script_forecast {
    struct table facts;
    struct arena arena; /* of the facts */
    size_t bytes;
    int db;
};

void script_forecast_init(struct script_forecast *);
void script_forecast_done(struct script_forecast *);
void script_forecast_forget(struct script_forecast *);

/* Returns true and appends a reply if the call may be queued. Otherwise, run the call and pass it to
 * script_forecast_learn. */
bool script_forecast_answer(struct script_forecast *, int db, const struct instruction *, bool ignores_reply,
                            struct buf *ret_reply);
void script_forecast_learn(struct script_forecast *, int db, const struct instruction *, struct bytes reply);
