/* Shared by the files of this directory. The lock of the networks protects all of it. */
#ifndef COVEY_SERVER_AGENT_NETWORK_ISOLATION_PRIVATE_H
#define COVEY_SERVER_AGENT_NETWORK_ISOLATION_PRIVATE_H

#include "isolation.h"
#include "server/agent/network/network_private.h"
#include "server/agent/system/nftables.h"

typedef Covey__Internal__V1__IsolatedNic IsolatedNic;
typedef Covey__Internal__V1__IsolationPolicy IsolationPolicy;

enum isolation_table { TABLE_BRIDGE, TABLE_INET, TABLE_COUNT };
enum { RECORD_ID_BYTES = 48, NIC_ELEMENTS_MAX = 9 };

struct nic_record {
    char id[RECORD_ID_BYTES]; /* also the name of its file */
    struct arena arena;
    IsolatedNic *nic;
    UT_hash_handle hh;
};

/* What a NIC adds to a set or a verdict map. */
struct nic_element {
    enum isolation_table table;
    const char *key, *target; /* in nft's syntax; `target` is the chain of a map's element, or NULL */
    struct nft_branch branch; /* names the set, and removes the element */
};

struct isolation {
    char *directory;
    char table[32];
    struct arena arena; /* holds the policy */
    const IsolationPolicy *policy;
    bool unsaved;     /* its file is outdated */
    json_t *projects; /* the destinations of each isolated project, by IsolatedNic.project */
    struct nic_record *ports, *overlay_nics;

    /* What the kernel has, and what it lacks: */
    char *hooks[TABLE_COUNT]; /* NULL while there are no tables */
    json_t *uses;             /* for each element, the number of records that have it */
    json_t *changed;          /* its keys are the IDs of records */
    struct arena pending;     /* holds `released` */
    struct nic_element *released;
    size_t released_count, removals; /* the latter since the tables were replaced */
    bool outdated;                   /* a patch does not suffice */
    bool has_conflict;               /* two elements of a map have the same key, so a removal could hit the wrong one */
    bool may_exist;
};

/* ---- isolation_records.c ---- */
const struct nic_record *isolation__find(const struct isolation *isolation, const char *id);
/* The record with the addresses that a port may use: that of the overlay's NIC, or else its own. */
const IsolatedNic *isolation__addresses_of(const struct isolation *isolation, const IsolatedNic *port);

/* ---- isolation_tables.c ---- */
/* Notes that a record comes (+1) or goes (-1). */
void isolation__count(struct isolation *isolation, const struct nic_record *record, int change);

/* ---- isolation_nics.c ---- */
size_t isolation__list_elements(const IsolatedNic *nic, struct arena *arena, struct nic_element out[NIC_ELEMENTS_MAX]);
/* Appends the sets and chains of these NICs, and whatever they refer to, to the body of a table. Returns false if two
 * of them need different elements with the same key; the later one then wins. */
bool isolation__format_nics(const struct isolation *isolation, enum isolation_table table,
                            const IsolatedNic *const *nics, size_t count, struct buf *out);

/* ---- isolation_hooks.c ---- */
/* Returns the rest of a table's body, which follows that of the NICs. The caller frees it. */
char *isolation__format_hooks(const struct networks *all, enum isolation_table table);

#endif
