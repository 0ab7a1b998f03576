/* What members of different versions can rely on during a rolling upgrade. The table in features.c gives each feature
 * its schema step, its API level and its refusal, so that no other file compares versions. See "Add a schema step" in
 * docs/design/extending.md. */
#ifndef COVEY_SERVER_BASE_FEATURES_H
#define COVEY_SERVER_BASE_FEATURES_H

#include "storage/sql.h"

enum {
    COVEY_API_LEVEL = 10, /* grows when a member must know whether the others have something */
    COVEY_API_FLOOR = 10, /* the oldest level that can serve beside this one; an incompatible change raises it */
};

enum feature {
    /* Version 0.1 and earlier */
    FEATURE_CERTIFICATE_GENERATION,
    FEATURE_VOLUME_IDS,
    FEATURE_PLACEMENTS,
    FEATURE_SNAPSHOTS,
    FEATURE_CUSTOM_VOLUMES,
    FEATURE_BACKUPS,
    FEATURE_VOLUME_SNAPSHOTS, /* also the settings of an instance's own volume */
    FEATURE_IMAGE_SOURCES,
    FEATURE_REPLICAS,
    FEATURE_NETWORK_RULES,
    FEATURE_OVERLAYS,
    FEATURE_LOGINS,
    FEATURE_OVN,
    FEATURE_OVN_KEYS,       /* the keys of uplinks, zones and BGP */
    FEATURE_NAMED_SUBJECTS, /* in the rules of ACLs */
    FEATURE_BALANCERS,
    FEATURE_MAAS,
    FEATURE_ZONES,
    FEATURE_INSTANCE_COUNTS,
    FEATURE_HOLDER_CALLS,    /* a member runs the calls for what it holds (ROUTE_HOLDER) */
    FEATURE_SERVING_VOLUMES, /* a member leaves alone the volumes that hold another one's images or backups */
    FEATURE_SHARED_VOLUMES,  /* security.shifted and security.unmapped of volumes */
    FEATURE_LOCATION_LEASES, /* a new leader waits for its predecessor's leases */

    /* Version 0.2 */
    FEATURE_CONDITIONS,
    FEATURE_POWER,
    FEATURE_INTRODUCTIONS,
    FEATURE_OVN_VALUES, /* DHCP ranges, name servers, and networks without an uplink */
    FEATURE_REPLICA_PARTS,
    FEATURE_ACME,
    FEATURE_APPLICATIONS,
    FEATURE_REGISTRY_PULLS,
    FEATURE_ROLES, /* an older member would admit a blocked certificate */
    FEATURE_LOGIN_ACCOUNTS,
    FEATURE_OIDC,
    FEATURE_MACHINES,
    FEATURE_LIVE_MOVES,
    FEATURE_PRINCIPAL_CHANGES,
    FEATURE_BUCKETS, /* backups to targets, and volumes that follow their instance */
    FEATURE_FAILOVER_ADDRESSES,
    FEATURE_NAMED_TARGETS, /* also load balancers on overlays, and draining */
    FEATURE_SHUTDOWN_MARK, /* an earlier leader would keep the mark in a manual restore */

    /* Version 0.3 */
    FEATURE_RELEASE_0_3, /* the methods, fields and keys that have no row of their own */
    FEATURE_SERVER_KEYS_0_3,
    FEATURE_IMPORTS_0_3,
    FEATURE_RAW_IMAGES,
    FEATURE_DISK_UPDATES,
    FEATURE_EXACT_REPLICAS,
    FEATURE_REPLICA_STATES,
    FEATURE_LINKED_IDENTITIES,
    FEATURE_DEFERRED_WORK,
    FEATURE_SCHEDULED_RUNS,
    FEATURE_BACKUP_IDENTITY,
    FEATURE_REHEARSALS,
    FEATURE_ALERTS,
    FEATURE_CONSISTENCY,
    FEATURE_DUE_STARTS,

    /* Version 0.4 */
    FEATURE_RELEASE_0_4,
    FEATURE_SERVER_KEYS_0_4,
    FEATURE_IMPORTS_0_4,
    FEATURE_CHANGE_AGENT, /* a member checks a change without applying it */
    FEATURE_SCHEDULED_FAILURES,
    FEATURE_BACKUP_FACTS,
    FEATURE_REPLICA_EVIDENCE,
    FEATURE_OPERATION_HISTORY,
    FEATURE_INCIDENTS,
    FEATURE_PENDING_CHANGES,
    FEATURE_CREATION_EPOCH,
    FEATURE_GROUP_CONFIG,

    /* Version 0.5 */
    FEATURE_RELEASE_0_5,
    FEATURE_SERVER_KEYS_0_5,
    FEATURE_SITE,
    FEATURE_CALLER_KEYS, /* a request ID counts only for its caller */
    FEATURE_ABSENT_MEMBERS,
    FEATURE_CONTENT_CHANGES,
    FEATURE_PENDING_ITEMS,
    FEATURE_COPIED_SOURCES,
    FEATURE_UNUSED_FAILOVERS,
    FEATURE_LANS, /* a physical network on a bridge gives bridged NICs */
    FEATURE_CERTIFICATE_DESCRIPTIONS,
    FEATURE_CONDITION_CAUSES,
    FEATURE_COUNT,
};

/* Inside a transaction: whether the schema step is applied, and all members have the API level. */
int feature_check(struct sql *sql, enum feature feature, bool *usable, struct error *err);

/* Outside a transaction: the same according to this member's view, which may lag behind. */
bool feature_is_usable(enum feature feature);

/* Whether one member has the feature's API level. A member that the view lacks counts as current. */
bool feature_is_on_member(enum feature feature, uint64_t member);

/* Like feature_check(), but returns the refusal unless the feature is usable. */
int feature_require(struct sql *sql, enum feature feature, struct error *err);

/* Sets the feature's refusal, with the reason UPGRADE_PENDING, and returns its status. Some refusals name a `subject`,
 * such as a key; it is NULL for the others. */
int feature_refuse(enum feature feature, const char *subject, struct error *err);

#endif
