/* Builds the lines of the audit log. See audit_private.h. */
#include "audit_private.h"

#include "proto/core/speedup.h"
#include "proto/core/time_units.h"
#include "proto/rpc/account.h"
#include "server/core/base/routine.h"
#include "server/core/base/view.h"
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum {
    /* Anyone can cause refusals, and must not push the other records out of the log with them. */
    REFUSALS_PERIOD_MS = 60000,
    REFUSALS_PER_PERIOD_MAX = 30,
    NAME_BYTES_MAX = 256,
    USUAL_LINE_BYTES = 1024,
};

static struct {
    pthread_mutex_t lock; /* protects the rest */
    int64_t period_ends_ms, recorded, omitted;
    char last_address[sizeof((struct caller *)NULL)->address];
} refusals = {.lock = PTHREAD_MUTEX_INITIALIZER};

void audit_time(int64_t unix_ns, char out[AUDIT_TIME_SIZE])
{
    static thread_local struct {
        time_t seconds;
        size_t length;
        char text[AUDIT_TIME_SIZE];
    } last; /* gmtime_r() takes a global lock */
    const time_t seconds = unix_ns > 0 ? unix_ns / NS_PER_S : 0;
    unsigned micros = unix_ns > 0 ? (unsigned)(unix_ns % NS_PER_S / 1000) : 0;
    if (last.length == 0 || last.seconds != seconds) {
        struct tm parts;
        last.length = strftime(last.text, sizeof last.text, "%Y-%m-%dT%H:%M:%S.000000Z", gmtime_r(&seconds, &parts));
        last.seconds = seconds;
        covey_assert(last.length > 0);
    }
    memcpy(out, last.text, sizeof last.text);
    for (size_t digit = last.length - 2; micros > 0; micros /= 10) {
        out[digit--] = (char)('0' + micros % 10);
    }
}

void audit__add_text(struct buf *line, const char *name, const char *value)
{
    if (str_empty(value)) {
        return;
    }
    char shortened[AUDIT_TEXT_BYTES_MAX + sizeof "…"];
    if (strnlen(value, AUDIT_TEXT_BYTES_MAX + 1) > AUDIT_TEXT_BYTES_MAX) {
        snprintf(shortened, sizeof shortened, "%.*s…", (int)AUDIT_TEXT_BYTES_MAX, value);
        value = shortened;
    }
    stpcpy(stpcpy(stpcpy(buf_grow(line, strlen(name) + strlen(",\"\":")), ",\""), name), "\":");
    buf_json_string(line, value);
}

/* search.c relies on the time being the first field. */
static void begin_line(struct buf *line, const char *method)
{
    char now[AUDIT_TIME_SIZE];
    audit_time(time_unix_ns(), now);
    buf_puts(line, "{\"time\":\"");
    buf_puts(line, now);
    buf_puts(line, "\"");
    audit__add_text(line, "method", method);
}

void audit__add_summary(struct buf *lines, const char *method, const char *detail, int64_t count)
{
    begin_line(lines, method);
    audit__add_text(lines, "detail", detail);
    buf_printf(lines, ",\"count\":%" PRId64 "}\n", count);
}

void audit__add_refusals(struct buf *lines, bool now)
{
    pthread_mutex_lock(&refusals.lock);
    if (refusals.omitted > 0 && (now || time_mono_ms() >= refusals.period_ends_ms)) {
        char detail[NAME_BYTES_MAX];
        snprintf(detail, sizeof detail, "further anonymous requests were not recorded, the last from %s",
                 refusals.last_address);
        audit__add_summary(lines, "refusals", detail, refusals.omitted);
        refusals.omitted = 0;
    }
    pthread_mutex_unlock(&refusals.lock);
}

int64_t audit__refusals_due_ms(void)
{
    pthread_mutex_lock(&refusals.lock);
    const int64_t left_ms = refusals.period_ends_ms - time_mono_ms();
    const bool pending = refusals.omitted > 0;
    pthread_mutex_unlock(&refusals.lock);
    return !pending ? 0 : left_ms > 0 ? left_ms : 1;
}

static bool admit_anonymous(const struct caller *caller)
{
    const int64_t now_ms = time_mono_ms();
    pthread_mutex_lock(&refusals.lock);
    if (now_ms >= refusals.period_ends_ms && refusals.omitted == 0) {
        refusals.period_ends_ms = now_ms + speedup_shorten(REFUSALS_PERIOD_MS);
        refusals.recorded = 0;
    }
    const bool admitted = refusals.recorded < REFUSALS_PER_PERIOD_MAX;
    refusals.recorded += admitted;
    refusals.omitted += !admitted;
    const bool first_omitted = refusals.omitted == 1;
    memcpy(refusals.last_address, caller->address, sizeof refusals.last_address);
    pthread_mutex_unlock(&refusals.lock);
    if (first_omitted) {
        audit__wake();
    }
    return admitted;
}

static void add_caller(struct buf *line, const struct caller *caller)
{
    char name[NAME_BYTES_MAX];
    audit__add_text(line, "protocol", caller_method(caller));
    if (caller->account != NULL) {
        audit__add_text(line, "identity", caller->account->subject);
        audit__add_text(line, "name", caller->account->label);
    } else if (str_eq(caller->address, SCHEDULER_ADDRESS) || str_eq(caller->address, DAEMON_ADDRESS) ||
               str_eq(caller->address, ROUTINE_ADDRESS)) {
        audit__add_text(line, "identity", caller->address); /* the user name is only that of the daemon's process */
    } else {
        view_certificate_name(caller->username, name, sizeof name);
        audit__add_text(line, "identity", caller->username);
        audit__add_text(line, "name", name);
    }
    audit__add_text(line, "address", caller->address);
}

void audit__record(const struct audit_event *event, const char *fields, bool is_limited)
{
    const struct caller *caller = event->caller;
    if (!audit__is_on() || (is_limited && caller->class == CALLER_NONE && !admit_anonymous(caller))) {
        return;
    }
    struct buf line = {.data = xmalloc(USUAL_LINE_BYTES), .cap = USUAL_LINE_BYTES};
    begin_line(&line, event->method);
    add_caller(&line, caller);
    audit__add_text(&line, "project", event->project);
    audit__add_text(&line, "detail", event->detail);
    buf_puts(&line, fields != NULL ? fields : "");
    audit__add_text(&line, "result", event->result);
    audit__add_text(&line, "operation", event->operation);
    buf_puts(&line, "}\n");
    covey_assert(line.len < AUDIT_LINE_BYTES_MAX);
    audit__append(&line);
    buf_free(&line);
}

void audit_record(const struct audit_event *event)
{
    audit__record(event, NULL, false);
}
