/* Warnings: what an administrator should look at, one row per (kind, member, project, entity), counted when it happens again (spec/api.md 13,
 * spec/cluster.md 6.1, 15). */
#ifndef COVEY_SERVER_WARNINGS_H
#define COVEY_SERVER_WARNINGS_H

#include "server/core/base/daemon.h"
#include "server/model/conditions.h"

enum warning_status { WARNING_NEW = 1, WARNING_ACKNOWLEDGED = 2, WARNING_RESOLVED = 3 };

/* The identity of a warning, and what is said of it. Borrowed for the call. */
struct warning {
    enum warning_kind kind;
    uint64_t member;     /* 0 = none; the warning goes when the member is removed */
    const char *project; /* NULL = none; an unknown one counts as none */
    uint64_t entity_member; /* the entity is this member (it may be renamed), or 0 and … */
    const char *entity_url; /* … a URL below /1.0, NULL = none */
    const char *message; /* replaces the last one */
    /* See struct condition. Unless all three are NULL, they replace the stored ones. Empty advice selects the kind's. */
    struct Covey__V1__Advice *advice;
    const char *culprit, *peers;
};

/* ---- store.c: within a write ---- */
/* A new row with count 1; or one more: count, last_seen and message change, a resolved one becomes new again, an acknowledged one stays so. */
int warning_raise(struct sql *sql, const struct warning *warning, int64_t now_ns, struct error *err);
/* Nothing if there is none or it is resolved already. */
int warning_resolve(struct sql *sql, const struct warning *warning, int64_t now_ns, struct error *err);
/* Whether one is there that is not resolved. For reads, too. */
int warning_active(struct sql *sql, const struct warning *warning, bool *active, struct error *err);
/* What is said of the entity with this URL: all of a kind is resolved, on whatever member that was; it goes; it follows to another URL and project. */
int warnings_settle(struct sql *sql, enum warning_kind kind, const char *url, int64_t now_ns, struct error *err);
int warnings_drop(struct sql *sql, const char *url, struct error *err);
int warnings_follow(struct sql *sql, const char *url, const char *to, int64_t project, struct error *err);
/* When a member is removed: the stored warnings that blame it stay, but no longer name it. */
int warnings_forget_member(struct sql *sql, const char *member, struct arena *arena, struct error *err);
/* The column warnings.advice of a row; NULL if the row has none of its own. */
struct Covey__V1__Advice *warning_column_advice(struct sql_stmt *row, int column, struct arena *arena);
/* warning_raise and warning_resolve as writes of their own, on the leader; failures are logged. */
void warnings_raise(struct daemon *daemon, const struct warning *warning);
void warnings_resolve(struct daemon *daemon, const struct warning *warning);

/* ---- report.c ---- */
/* Raises a warning of this member about itself or something on it, or resolves it (message ""), through the leader. A call, not within a write. */
int warnings_report(struct daemon *daemon, const struct warning *warning, struct error *err);
void warnings_report_bind(struct daemon *daemon);

/* ---- skew.c: pure ---- */
enum { SKEW_LIMIT_NS_PER_S = 1000000000, SKEW_LIMIT_S = 5, SKEW_PROBE_MS = 5000, SKEW_STEP_NS = 1000000000 };

enum skew_verdict { SKEW_UNKNOWN, SKEW_NONE, SKEW_PROVEN };
/* What is known of one member's clock. Zero-initialise. A report's clock reading was made before it arrived, nobody knows how long before, so it only
 * shows a lower bound of the member's lead. A question puts a bound on the other side: the answer's reading lies between asking and arrival. */
struct skew {
    enum skew_verdict verdict;
    int64_t lead_ns;  /* of the member's clock over this one's, as last seen */
    uint64_t number;  /* of the open question, 0 = none */
    uint64_t numbers; /* given so far */
    int64_t asked_unix_ns, asked_ms;
};
/* A report without an answer: true when a question is needed to decide. */
bool skew_report(struct skew *skew, int64_t clock_ns, int64_t now_unix_ns, int64_t now_ms);
/* Opens a question; its number goes to the member. */
uint64_t skew_ask(struct skew *skew, int64_t now_unix_ns, int64_t now_ms);
/* The answer to a question: may change the verdict. Readings during which this clock itself was set are worth nothing. */
void skew_answer(struct skew *skew, uint64_t number, int64_t clock_ns, int64_t now_unix_ns, int64_t now_ms);

/* ---- service.c ---- */
void warnings_bind(void);

#endif
