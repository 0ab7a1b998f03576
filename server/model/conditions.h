/* Conditions: the faults that covey reports. The warnings, the doctor, the metrics and the web UI all use this table.
 * server/core/warnings/README.md explains how to report one. Pure. */
#ifndef COVEY_SERVER_MODEL_CONDITIONS_H
#define COVEY_SERVER_MODEL_CONDITIONS_H

#include "proto/core/core.h"

struct Covey__V1__Advice; /* advice.h */
struct advised_action;

/* Stored in the database, so the numbers never change. */
enum warning_kind {
    WARNING_OFFLINE_MEMBER = 1,
    WARNING_TIME_SKEW = 2,
    WARNING_AUTOSTART = 3,
    WARNING_NETWORK_UNAVAILABLE = 4,
    WARNING_POOL_UNAVAILABLE = 5,
    WARNING_ADDRESS_UNAVAILABLE = 7,
    WARNING_REPLICAS_MISSING = 8,
    WARNING_REPLICA_STARTED = 9,
    WARNING_IMAGES_LOST = 10,
    WARNING_BACKUPS_LOST = 11,
    WARNING_STORED_VALUE = 12,
    WARNING_INACTIVE_KEYS = 13,
    WARNING_MAAS_UNREACHABLE = 14,
    WARNING_MAAS_DEVICE = 15,
    WARNING_OVN_UNREACHABLE = 16,
    WARNING_BGP_UNAVAILABLE = 17,
    WARNING_INSTANCE_NOT_RUNNING = 18, /* it should run, and its member is in service */
    WARNING_DEVICE = 19,               /* not applied or lost */
    WARNING_NETWORK_RULES = 20,        /* ACLs, forwards or names are not applied */
    WARNING_UPLINK = 21,
    WARNING_OVERLAY = 22, /* no packets pass between two members */
    WARNING_OVN_VERSION = 23,
    WARNING_RECOVERY_FILE = 24,     /* backup.yaml is outdated */
    WARNING_VOLUME_INCOMPLETE = 25, /* a resize or a cleanup */
    WARNING_AWAITS_RESTORE = 26,
    WARNING_INSTANCE_STRANDED = 27, /* it should run, and its member is offline or evacuated */
    WARNING_POOL_ERRORED = 28,
    WARNING_NETWORK_ERRORED = 29,
    WARNING_REPLICAS_IMPOSSIBLE = 30,
    WARNING_REPLICA_STALE = 31,
    WARNING_POOL_FULL = 32,
    WARNING_DISK_FULL = 33,
    WARNING_PROGRAM = 34,
    WARNING_KERNEL = 35,
    WARNING_ID_RANGE = 36,
    WARNING_CERTIFICATE = 37,
    WARNING_VERSION = 38,
    WARNING_QUORUM = 39,
    WARNING_NAME_CONFLICT = 40,
    WARNING_ZONE_INCOMPLETE = 41,
    WARNING_OVN_STALLED = 42, /* changes do not get from the northbound database to the hosts */
    WARNING_BACKUP_LATE = 43, /* a scheduled backup has not reached its bucket */
    WARNING_RESTORE_UNCONFIRMED = 44,
    WARNING_FAILOVER_ADDRESS = 46,
    WARNING_BACKEND = 47, /* of a load balancer, or the target of a forward */
    WARNING_SHUTDOWN_EVACUATION = 48,
    WARNING_AUDIT = 49,
    WARNING_ACME = 50,
    WARNING_OIDC_PROVIDER = 51,
    WARNING_UNRESTRICTED_OPERATORS = 52, /* a group operates a project that is not restricted */
    WARNING_APPLICATION_UNHEALTHY = 53,
    WARNING_MACHINES = 54,    /* a member cannot start its virtual machines, or they exceed its memory */
    WARNING_GUEST_SETUP = 55, /* a virtual machine's agent could not apply a template, a NIC's settings or a share */
    WARNING_LIVE_MOVE = 56,   /* a virtual machine is paused until its member learns the outcome of a live move */
    WARNING_REPLICA_UNUSABLE = 57,
    WARNING_FAILOVER_SUSPENDED = 58,
    WARNING_FAILOVER_OFF = 59,
    WARNING_CEPH = 60,
    WARNING_MACHINE_STALLED = 61,
    WARNING_PENDING_OPTION = 63, /* an option that has had no effect will apply at the next start */
    WARNING_POOL_UNWRITABLE = 64,
    WARNING_VOLUME_FULL = 65,
    WARNING_FORWARDING = 66,         /* a published address does not lead to its target */
    WARNING_SCHEDULE = 67,           /* scheduled work or a periodic job has failed */
    WARNING_FIREWALL = 68,           /* another firewall drops covey's traffic */
    WARNING_MEMBER_UNREACHABLE = 69, /* it reports to the leader, but the leader cannot connect to it */
    WARNING_CHANGE_PENDING = 70,     /* stored limits, devices or a size are not in effect */
    WARNING_BACKUP_REHEARSAL = 72,
    WARNING_ALERT_RECEIVER = 77,   /* alerts cannot be delivered */
    WARNING_CRASH_CONSISTENT = 79, /* a guest did not freeze its file systems for the last copy of its disks */
    WARNING_BACKUP_DAMAGED = 80,
    WARNING_BACKUP_MAINTENANCE = 81, /* a repository is not verified or pruned as scheduled */
    WARNING_REPLICA_EMPTIED = 90,    /* a root or volume is empty, and a snapshot has its last contents */
    WARNING_REPLICA_UNVERIFIED = 91,
    WARNING_SILENT_CHANGE = 92, /* a backup has found files that differ although their times show no write */
    WARNING_SCHEDULE_NEVER_FIRES = 95,
    WARNING_BACKUP_FUTURE = 96,   /* a target has backups whose time lies in the future */
    WARNING_BACKUP_EMPTIED = 97,  /* a root or volume has become empty, and its last backup with contents is kept */
    WARNING_BACKUP_FLAWED = 98,   /* the last backup of an object is inconsistent or incomplete */
    WARNING_BACKUP_PLAIN = 99,    /* a target from before version 0.6 has no encryption_key */
    WARNING_JOB_BLOCKS = 101,     /* a job keeps automatic work waiting */
    WARNING_LOST_COPY = 102,      /* a `-lost` instance that no warning about its failover names */
    WARNING_DISK_LOST = 103,      /* a pool was created again without the data of its instances and volumes */
    WARNING_LAN = 104,            /* a member is not on the segment of a physical network */
    WARNING_FAILOVER_UNFIT = 105, /* instances count on a member that could not run them */
    WARNING_SUBNET_OVERLAP = 107, /* a bridge shares addresses with another interface of its host */
    WARNING_DISK_FAULT = 110,     /* a device beneath a pool or the state directory is missing or has errors */
    WARNING_POOL_DAMAGED = 111,   /* the disks of a pool have lost data */
    WARNING_POOL_FILLING = 120,   /* it will be full within days */
    WARNING_LOOP_FILE = 121,      /* the host's disk cannot hold the loop file of a pool */
    WARNING_SIZE_IGNORED = 122,   /* a pool has containers or volumes whose size it cannot enforce */
    WARNING_OUTDATED_START = 124, /* an instance has been running since a release before 0.5 started it */
    WARNING_UNLISTED_DATA = 125,  /* a disk has data that the recovered database does not know */
    WARNING_OVN_SERVERS = 126,    /* a clustered OVN database has lost a server, or has split */
    WARNING_KIND_END
};
enum warning_severity { WARNING_LOW, WARNING_MODERATE, WARNING_HIGH };

struct condition_kind {
    const char *check; /* the short name that the doctor and the metrics use */
    const char *name;  /* the type of the warning */
    /* The advice for conditions without their own. In both texts, each {} stands for the next of `actions`, {name} for
     * the object's name, and {member} for the affected member. See also resolve() in conditions.c. */
    const char *fix;
    const char *last_resort; /* gives up data or a member, and names that cost; may be NULL */
    const struct advised_action *actions;
    const char *next; /* what covey does about it automatically, or NULL */
    enum warning_severity severity;
    bool names_object; /* the cause names the object, so the doctor need not */
    bool periodic;     /* found by a periodic check; its warnings survive a restart until that check has run */
    bool event;        /* it has happened and cannot be undone, so it ends when its warning is acknowledged */
};

/* NULL for a number that this version does not know. */
const struct condition_kind *condition_kind(enum warning_kind kind);
/* Finds a kind by its `check`. Returns 0 if this version knows none. */
enum warning_kind condition_kind_of_check(const char *check);
/* The kind's section of the manual, or the whole page for a number that this version does not know. */
const char *condition_manual(enum warning_kind kind, struct arena *arena);
/* The kind's severity, or high if the condition has escalated. */
enum warning_severity condition_severity(enum warning_kind kind, int escalation);
const char *warning_severity_name(enum warning_severity severity);
/* An unknown name counts as low. */
enum warning_severity warning_severity_of_name(const char *name);

enum condition_object {
    CONDITION_HOST, /* the member that reports, or with `by_leader` the cluster */
    CONDITION_MEMBER,
    CONDITION_INSTANCE,
    CONDITION_NETWORK,
    CONDITION_POOL,
    CONDITION_VOLUME, /* a custom volume */
    CONDITION_ZONES,  /* the DNS zones as a whole; no name */
};

/* All fields but the last five identify the condition. NULL counts as "". */
struct condition {
    enum warning_kind kind;
    enum condition_object object;
    const char *project; /* of an instance, network or volume; none means "default" */
    const char *pool;    /* of a volume */
    const char *name;
    const char *part;  /* tells apart several faults of one kind and object, such as by device or peer; not shown */
    bool by_leader;    /* the leader found it for the cluster, so it ends with this member's leadership */
    uint64_t member;   /* with `by_leader`: the affected member, or 0 */
    const char *cause; /* what is wrong and why */
    struct Covey__V1__Advice *advice; /* how to repair it; NULL selects the kind's */
    /* 0 for the mildest form of the fault. Any other stage has high severity, and each rise causes a new alert. */
    int escalation;
    /* The object that causes it (culprits.h), which is its own object if nothing else can. Without one, the incidents
     * infer the cause from what its object depends on. */
    const char *culprit;
    /* The other hosts that it involves, separated by spaces. The absence of such a member can explain it. */
    const char *peers;
};

/* The object's URL, or "" for CONDITION_HOST. */
const char *condition_url(const struct condition *condition, struct arena *arena);
/* The condition's project, or "" if its object belongs to none. */
const char *condition_project(const struct condition *condition);
/* The name of the object at `url`, as PROJECT/NAME outside the default project; "" if there is none. */
const char *condition_object_name(const char *url, struct arena *arena);
/* The cause, preceded by the object at `url` unless the kind's causes name it. */
const char *condition_describe(enum warning_kind kind, const char *url, const char *cause, struct arena *arena);

/* The kind's advice for the object at `url`. `member` is the affected one, and `uuid` the warning. */
struct Covey__V1__Advice *condition_default_advice(enum warning_kind kind, const char *url, const char *member,
                                                   const char *uuid, struct arena *arena);

#endif
