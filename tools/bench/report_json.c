/* Writes the result as one JSON object. Latency and CPU time are in microseconds, and memory is in bytes. */
#include <math.h>

#include "common/json.h"
#include "tools/bench/report.h"

static void microseconds(struct json *j, const char *name, double ns)
{
    json_fixed(j, name, ns / 1000, 3);
}

static void latency(struct json *j, const struct histogram *h)
{
    json_object(j, "latency_us");
    json_uint(j, "count", h->count);
    microseconds(j, "mean", histogram_mean(h));
    microseconds(j, "min", h->count ? (double)h->min : 0);
    for (size_t i = 0; i < QUANTILES; i++)
        microseconds(j, quantiles[i].name, (double)histogram_percentile(h, quantiles[i].percent));
    microseconds(j, "max", (double)h->max);
    json_end_object(j);
}

static void server(struct json *j, const struct options *o, const struct run_result *r)
{
    char address[320];
    (void)snprintf(address, sizeof address, "%s:%u", o->server.host, (unsigned)o->server.port);
    json_object(j, "server");
    json_str(j, "address", o->socket ? o->socket : address);
    json_str(j, "version", r->target.version);
    json_str(j, "multiplexing", r->target.io);
    json_int(j, "pid", r->target.pid);
    microseconds(j, "cpu_us", r->server_known ? (double)r->server_cpu_ns : NAN);
    json_fixed(j, "cpu_us_per_request", r->server_known ? report_server_cpu_us(r) : NAN, 4);
    microseconds(j, "main_thread_cpu_us", r->main_cpu_ns ? (double)r->main_cpu_ns : NAN);
    json_uint(j, "rss_before", r->rss_before);
    json_uint(j, "rss_after", r->rss_after);
    json_end_object(j);
}

static void asked(struct json *j, const struct options *o)
{
    static const char *const dists[] = { "uniform", "zipf", "sequential" };
    json_object(j, "options");
    json_uint(j, "connections", o->connections);
    json_uint(j, "pipeline", o->pipeline);
    json_uint(j, "keyspace", o->keyspace);
    json_uint(j, "key_size", o->key_size);
    json_uint(j, "value_min", o->value_min);
    json_uint(j, "value_max", o->value_max);
    json_str(j, "dist", dists[o->dist]);
    json_fixed(j, "duration", o->duration, 3);
    json_fixed(j, "warmup", o->warmup, 3);
    json_uint(j, "requests", o->requests);
    json_fixed(j, "rate", o->rate, 3);
    json_int(j, "resp", o->resp3 ? 3 : 2);
    json_uint(j, "seed", o->seed);
    json_end_object(j);
}

static void command(struct json *j, const struct command_result *c)
{
    json_object(j, NULL);
    json_str(j, "name", c->name);
    json_uint(j, "sent", c->sent);
    json_uint(j, "replies", c->replies);
    json_uint(j, "measured", c->measured);
    json_uint(j, "errors", c->errors);
    if (c->errors)
        json_str(j, "first_error", c->first_error);
    else
        json_null(j, "first_error");
    latency(j, &c->latency);
    json_end_object(j);
}

void report_json(FILE *f, const struct options *o, const struct run_result *r)
{
    struct json j = JSON_INIT;
    json_object(&j, NULL);
    server(&j, o, r);
    asked(&j, o);
    json_object(&j, "client");
    json_str(&j, "engine", r->engine);
    microseconds(&j, "cpu_us", (double)r->client_cpu_ns);
    json_fixed(&j, "cpu_us_per_request", report_client_cpu_us(r), 4);
    json_end_object(&j);
    json_fixed(&j, "seconds", r->seconds, 6);
    json_fixed(&j, "connect_seconds", r->connect_seconds, 6);
    json_uint(&j, "requests", r->requests);
    json_uint(&j, "requests_total", r->requests_total);
    json_fixed(&j, "requests_per_second", report_rate(r), 1);
    json_uint(&j, "errors", r->errors);
    json_uint(&j, "lost_connections", r->lost_connections);
    json_uint(&j, "unanswered", r->unanswered);
    json_bool(&j, "complete", r->complete);
    microseconds(&j, "late_max_us", (double)r->late_max);
    json_uint(&j, "bytes_in", r->bytes_in);
    json_uint(&j, "bytes_out", r->bytes_out);
    latency(&j, &r->latency);
    json_array(&j, "commands");
    for (uint32_t i = 0; i < r->commands_n; i++)
        command(&j, &r->commands[i]);
    json_end_array(&j);
    json_end_object(&j);
    json_print(&j, f);
}
