/* What the files of this directory share. Unless noted, the functions block, and run on any thread. */
#ifndef COVEY_SERVER_HA_SITE_SITE_H
#define COVEY_SERVER_HA_SITE_SITE_H

#include "covey/internal/v1/site.rpc.h"
#include "covey/v1/site.rpc.h"
#include "server/core/operations/operations.h"

#define SITE_HOSTS "covey.internal.v1.SiteHosts"

typedef Covey__Internal__V1__HostBoot HostBoot;
typedef Covey__Internal__V1__HostList HostList;
typedef Covey__Internal__V1__HostPower HostPower;
typedef Covey__Internal__V1__JoinShutdownRequest JoinShutdownRequest;

enum { SITE_CALL_MS = 8000 }; /* enough for an election, or a busy host */

/* ---- hosts.c ---- */

struct site_host {
    uint64_t member;
    char *name;
    bool evacuated;
    HostPower *power;     /* NULL if it has not answered */
    struct error problem; /* why it cannot take part */
};
struct site_hosts {
    struct site_host *items; /* ordered by name */
    size_t count;
};
/* Inspects the hosts of all members in the view, without a leader. This member is always among them. */
struct site_hosts site__survey(struct arena *arena);
/* Lists those without a problem. Does not block. */
HostList *site__list(const struct site_hosts *hosts, int64_t timeout_s, struct arena *arena);
/* Calls a method of SITE_HOSTS, even if the view has the member as offline. `response` may be NULL. */
int site__call(uint64_t member, const char *method, const ProtobufCMessage *request, ProtobufCMessage **response,
               struct arena *arena, struct error *err);
int site__inspect(uint64_t member, HostPower **out, struct arena *arena, struct error *err);

/* ---- shutdown_request.c ---- */
Api_Site_GetShutdownPlan site__get_shutdown_plan;
Api_Site_ShutDownCluster site__shut_down_cluster;

/* ---- shutdown_run.c ---- */
/* Begins this host's shutdown, unless it has begun. Copies the list. */
int site__begin_shutdown(const HostList *list, struct error *err);
/* The hosts of the shutdown that has begun, or NULL. The list is never freed. Does not block. */
const HostList *site__shutdown_hosts(void);
Internal_SiteHosts_JoinShutdown site__join_shutdown;

/* ---- suspensions.c ---- */
Internal_SiteHosts_SuspendFailover site__suspend_failover;
Api_Site_ResumeFailover site__resume_failover;
void site__watch_suspensions(struct daemon *daemon, bool serves); /* the `tick` hook */

/* ---- reboot_request.c, reboot_run.c ---- */
Api_Site_GetRebootPlan site__get_reboot_plan;
Api_Site_RebootCluster site__reboot_cluster;
extern const struct op_kind site__reboot_kind;
/* Inside a write: ends a rolling reboot. The member whose turn it is restores itself at its next start. */
int site__end_reboot(struct sql *sql, struct error *err);

#endif
