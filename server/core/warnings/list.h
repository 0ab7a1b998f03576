/* Reads the warnings as the API shows them. The doctor and the metrics use the same function. */
#ifndef COVEY_SERVER_WARNINGS_LIST_H
#define COVEY_SERVER_WARNINGS_LIST_H

#include "covey/v1/diagnosis.pb-c.h"
#include "covey/v1/warning.pb-c.h"
#include "server/core/base/list_window.h"
#include "server/model/advice.h"
#include "warnings.h"

/* Inside a transaction. If the instance's pool was created again on its member after the instance had last started, or
 * is unavailable there, *advice says so, and how to check what is left. Otherwise it is NULL. */
int warnings_advise_lost_disk(struct sql *sql, const char *project, const char *name, struct arena *arena,
                              Advice **advice, struct error *err);

/* The column warnings.holder. */
enum warning_holder {
    HOLDER_DATABASE = 0, /* the row itself is the condition */
    HOLDER_MEMBER = 1,   /* the row mirrors a condition in the memory of the member in node_id */
    HOLDER_LEADER = 2,   /* the row mirrors a condition in the leader's memory */
};

/* What a row says beyond the API's fields. */
struct warning_identity {
    const char *key; /* stays the same if a member publishes a condition again after its warning was deleted */
    enum warning_kind kind;
    enum warning_severity severity; /* while the condition lasts */
    uint64_t member;
    bool current;
    int64_t changed_ns;
    int64_t began_ns; /* of its last occurrence */
    int escalation;
    const char *part, *culprit, *peers; /* see struct condition */
    Advice *advice;                     /* only with `details` */
};

struct warning_query {
    struct arena *arena;
    const char *uuid, *project; /* NULL selects all */
    bool details;               /* sets check, description, fix, actions and manual */
    /* Selects the current conditions that no online member has in memory. An acknowledged event is not current. */
    bool only_stored_conditions;
    uint64_t inherited_kinds[2]; /* with that: also a former leader's, of the kinds with these bits */
    bool with_identities;
    struct list_window *window; /* may be NULL; a page is ordered by UUID */

    Covey__V1__Warning **list;           /* the result, oldest first, in `arena` */
    struct warning_identity *identities; /* in the same order, if requested */
    size_t count;
};

/* A db_read_fn whose `ud` is a struct warning_query. */
int warnings_read(struct sql *sql, void *ud, struct error *err);
/* The warning, which must have details, as the doctor lists it. The result borrows its texts. */
Covey__V1__Problem *warning_as_problem(const Covey__V1__Warning *warning, const struct warning_identity *identity,
                                       struct arena *arena);

const char *warning_status_name(enum warning_status status);
int warning_status_parse(const char *text, enum warning_status *out); /* 0 or -1 */

#endif
