/* Backpressure for publishers: requests that may publish wait while the cluster bus has a backlog. */
#pragma once

struct dispatch;

/* Which requests wait. Each level includes the previous ones. */
enum publish_pressure {
    PRESSURE_NONE,
    PRESSURE_LARGE,      /* large requests that may publish */
    PRESSURE_PUBLISHERS, /* all requests that may publish */
    PRESSURE_SCRIPTS,    /* all scripts, because one of them publishes without naming the command */
};

/* The waiting clients resume when the pressure falls. */
void publishers_set_pressure(struct dispatch *, enum publish_pressure);
