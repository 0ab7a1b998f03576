/* Instances and custom volumes that outlive the database: each says beside its content what it is (describe.c), so that those which the database does not know,
 * or knows elsewhere, can be found (find.c) and taken in again (take.c). On the leader. */
#ifndef COVEY_SERVER_RECOVERY_FOUND_H
#define COVEY_SERVER_RECOVERY_FOUND_H

#include "covey/internal/v1/recovery.pb-c.h"
#include "server/services/backups/about.h"
#include "server/services/volumes/volumes.h"

/* ---- describe.c ---- */
void describe_bind(void);
void describe_look(struct daemon *daemon, bool serves); /* on the controller's tick */

/* ---- left.c ---- */
void left_settle(void);

/* ---- find.c ---- */
struct found {
    Covey__Internal__V1__VolumeKind kind;
    const char *id, *project, *name;
    uint64_t member;
    const char *member_name;
    const char *pool;
    json_t *about;      /* borrowed from the list */
    int64_t written_ns; /* when it said so last: of two that are the same object the later one counts */
    int64_t row;        /* of the same object, which the database knows in a place where nothing is; 0: none */
};
struct found_list {
    struct arena *arena;
    const Covey__Internal__V1__FindVolumesRequest *request;
    struct found *items;
    size_t count;
    const char **missing; /* what must be there before they can be taken in */
    size_t missing_count;
    json_t *texts; /* owned */
};
/* Asks the members that can be reached. Free the list, whatever is returned. */
int found_search(struct found_list *list, struct error *err);
void found_free(struct found_list *list);

/* ---- take.c: inside of a transaction ---- */
int found_take(struct sql *sql, const struct found *one, struct arena *arena, struct error *err);

/* ---- handlers ---- */
int find_volumes(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response, struct error *err,
                 void *ud);
int take_volumes(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response, struct error *err,
                 void *ud);

#endif
