/* The facts about hosts (server/model/devices/host_facts.h) on the Attach streams. Each member looks at its host
 * (own_facts.c) and reports changes; the leader keeps them in memory (member_facts.c). Any thread. */
#ifndef COVEY_SERVER_CLUSTER_FACTS_H
#define COVEY_SERVER_CLUSTER_FACTS_H

#include "server/core/base/daemon.h"
#include "server/model/devices/host_facts.h"

enum { FACT_SOURCES_MAX = 8192 }; /* bounds the members' work and messages; further sources are "not known" */

/* ---- on the leader ---- */

/* Stores a reference to the facts of each member in `out`, or NULL where there are none. Never blocks. */
void members_facts(const uint64_t *members, size_t count, struct host_facts **out);
/* Returns a number that changes whenever the facts of a member may have changed. Never blocks. */
uint64_t members_facts_version(void);
/* Replaces the sources on which the members report. Never blocks. */
void members_name_sources(const struct host_fact *sources, size_t count);
/* Whether they must be named again: this leader has not done so, or a refresh has added some a while ago. */
bool members_sources_are_due(void);
/* Adds these sources, has all members look at their hosts now, and waits for their reports. */
void members_refresh_facts(const struct host_fact *sources, size_t count, int64_t timeout_ms);

/* ---- on every member ---- */

/* Looks at the host again in the background, if that is due. Call this at least every few seconds. Never blocks. */
void own_facts_tick(void);

/* ---- for this directory ---- */

struct own_facts {
    struct host_facts *facts; /* a reference, or NULL if they are not known */
    uint64_t answer;          /* the last question that they answer */
};
struct own_facts own_facts__get(void);
/* Takes the reference to `sources`. */
void own_facts__ask(struct host_facts *sources, uint64_t question);

Covey__Internal__V1__HostFacts *facts__pack(const struct host_facts *facts, uint64_t question, struct arena *arena);
struct host_facts *facts__unpack(const Covey__Internal__V1__HostFacts *message);

#endif
