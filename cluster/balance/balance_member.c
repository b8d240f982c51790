/* See balance_member.h. */
#include "cluster/balance/balance_member.h"

#include <stdio.h>
#include <string.h>

enum { LATENCY_SLACK_US = 500, LATENCY_FACTOR = 2, BASELINE_SAMPLES = 8 };

static bool may_take_lease(const struct balance_member *m, const struct balance_request *r, msec_t now)
{
    if (r->lease == BALANCE_NO_LEASE)
        return false;
    if (r->session == m->session)
        return true;
    if (r->lease_ms == 0)
        return false;
    if (now >= m->lease_until || r->lease > m->lease)
        return true;
    int order = strcmp(r->status.coordinator, m->status.coordinator);
    return order == 0 || (order < 0 && m->lease == BALANCE_LEASE_AUTO);
}

static void take_lease(struct balance_member *m, const struct balance_request *r, msec_t now)
{
    if (r->lease == BALANCE_LEASE_MANUAL && r->session != m->session)
        m->hold_until = 0; /* the operator has asked for balancing again */
    if (r->hold_ms && now + (msec_t)r->hold_ms > m->hold_until)
        m->hold_until = now + (msec_t)r->hold_ms;
    m->session = r->session;
    m->lease = r->lease;
    m->lease_until = now + (msec_t)r->lease_ms;
    m->status = r->status;
}

static enum balance_duty duty_of(struct balance_member *m, const struct balance_request *r, msec_t now,
                                 bool job_running)
{
    bool stopped = r->lease_ms == 0 || m->canceled_session == r->session || now < m->hold_until;
    if (job_running && (stopped || r->status.state != BALANCE_RUNNING || m->job_session != r->session))
        return BALANCE_CANCEL_JOB;
    if (job_running)
        return BALANCE_SET_RATE;
    if (stopped || r->order.id == 0 || r->order.id == m->job_id)
        return BALANCE_NOTHING;
    m->job_id = r->order.id;
    m->job_session = r->session;
    return BALANCE_START_JOB;
}

enum balance_duty balance_member_receive(struct balance_member *m, const struct balance_request *r, msec_t now,
                                         bool job_running, struct balance_report *report)
{
    enum balance_duty duty = BALANCE_NOTHING;
    report->granted = may_take_lease(m, r, now);
    if (report->granted) {
        take_lease(m, r, now);
        duty = duty_of(m, r, now, job_running);
    }
    memcpy(report->holder, m->status.coordinator, sizeof(report->holder));
    report->canceled = m->canceled_session == r->session;
    report->hold_ms = now < m->hold_until ? (uint64_t)(m->hold_until - now) : 0;
    report->congested = m->latency.congested;
    report->job_id = m->job_id;
    return duty;
}

/* The delay lets an existing coordinator reach a node that has just started before that node competes with it. */
bool balance_member_may_coordinate(struct balance_member *m, msec_t now, bool eligible, msec_t interval_ms)
{
    if (!eligible || now < m->lease_until)
        m->vacant_since = 0;
    else if (!m->vacant_since)
        m->vacant_since = now;
    return m->vacant_since && now - m->vacant_since > 2 * interval_ms;
}

void balance_member_cancel(struct balance_member *m, msec_t now, msec_t hold_ms)
{
    m->canceled_session = m->session;
    m->hold_until = now + hold_ms;
}

struct balance_status balance_member_status(const struct balance_member *m, msec_t now)
{
    struct balance_status s = m->status;
    if (m->session == 0)
        s.limit_slot = -1;
    bool ended = s.state == BALANCE_IDLE || s.state >= BALANCE_DONE;
    if (!ended && m->canceled_session == m->session && m->lease == BALANCE_LEASE_AUTO && s.state != BALANCE_RUNNING) {
        s.state = BALANCE_CANCELED; /* the coordinator learns of it at its next measurement */
        s.message[0] = '\0';
    } else if (!ended && now >= m->lease_until) {
        s.state = BALANCE_FAILED;
        s.rate = 0;
        (void)snprintf(s.message, sizeof(s.message), "The coordinator stopped responding. Completed moves are kept.");
    }
    return s;
}

void balance_member_measure(struct balance_member *m, msec_t now, uint64_t delay_total, bool migrating)
{
    if (m->latency.at && now > m->latency.at && delay_total >= m->latency.total) {
        double delay_us = (double)(delay_total - m->latency.total) / ((double)(now - m->latency.at) * 1000);
        m->latency.congested = migrating && delay_us > m->latency.baseline_us * LATENCY_FACTOR + LATENCY_SLACK_US;
        if (!migrating)
            m->latency.baseline_us += (delay_us - m->latency.baseline_us) / BASELINE_SAMPLES;
    }
    m->latency.at = now;
    m->latency.total = delay_total;
}
