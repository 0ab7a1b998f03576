/* This member's audit log. Any thread. */
#ifndef COVEY_SERVER_CORE_AUDIT_AUDIT_H
#define COVEY_SERVER_CORE_AUDIT_AUDIT_H

#include "covey/v1/audit.pb-c.h"
#include "server/core/base/daemon.h"

enum { AUDIT_TIME_SIZE = 28 };

/* Begins to record calls. Call this before any listener opens. */
void audit_start(struct daemon *daemon);
/* Applies audit.max_size, where 0 turns the log off, and audit.journal. Never blocks. */
void audit_configure(int64_t limit_bytes, bool journal);
/* Writes the remaining records. Call this after the last call has ended. Blocks. */
void audit_stop(void);

struct audit_event {
    const struct caller *caller;
    const char *method, *result;
    const char *project, *detail, *operation; /* may be NULL */
};
/* Records something that is not the end of a call. Never blocks. */
void audit_record(const struct audit_event *event);

/* Formats a time as records have it. Such texts sort in the order of time. */
void audit_time(int64_t unix_ns, char out[AUDIT_TIME_SIZE]);

struct audit_query {
    const char *project, *user; /* "" matches all */
    const char *since, *until;  /* from audit_time(), or "" */
    size_t limit;
};
/* Fills `records` with the newest matches, newest first and without their location, and sets `more`. Blocks. */
int audit_search(const struct audit_query *query, Covey__V1__ListAuditRecordsResponse *out, struct arena *arena,
                 struct error *err);

#endif
