/* The desired power state of an instance and its transitions (docs/design/power.md). Pure functions. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_POLICY_POWER_RULES_H
#define COVEY_SERVER_SERVICES_INSTANCES_POLICY_POWER_RULES_H

#include <stdint.h>

enum power_state {
    POWER_OFF,      /* it has never been started, or has powered itself off */
    POWER_STARTING, /* a user's start has been accepted */
    POWER_RUNNING,  /* it should run, even while a move, an evacuation or its host's shutdown has stopped it */
    POWER_STOPPING, /* a user's stop has been accepted, and the instance may still run */
    POWER_OVERDUE,  /* the stop has timed out or was cancelled: it runs on, but its next exit completes the stop */
    POWER_STOPPED,  /* by a user */
    POWER_FAILED,   /* a user wanted it to run, but it does not, and nothing retries */
    POWER_STATES,
};

enum power_event {
    POWER_NO_EVENT,
    /* Requests. Each begins a new generation. */
    POWER_START,     /* a user's start or restart */
    POWER_STOP,      /* a user's stop */
    POWER_RESUME,    /* the member's daemon has started, or boot.autorestart applies */
    POWER_AUTOSTART, /* boot.autostart=true, a renewed lease, or the end of an operation that stopped the instance */
    POWER_BOOT,      /* boot.autostart=true after the host's boot */
    /* Results. Each counts only in the generation in which it was observed. */
    POWER_STARTED,
    POWER_START_FAILED,
    POWER_GAVE_UP, /* a restart has failed, the instance has crashed, or boot.autorestart has reached its limit */
    POWER_STOP_DONE,
    POWER_STOP_REFUSED, /* or the guest has ignored the request for too long */
    POWER_STOP_TIMED_OUT,
    POWER_EXITED, /* without a request */
    POWER_EVENTS,
};

struct power {
    enum power_state state;
    int64_t generation;
    const char *operation; /* of the request that began this generation, or "" */
    const char *error;     /* why the instance does not run, or "" */
    bool pending;          /* that operation has not ended */
    bool stored;           /* false unless power_read() has filled this in */
};

/* What a host knows about an instance. */
struct power_report {
    bool alive;
    bool halted;           /* it has exited without a request */
    bool final_stop;       /* the last request was a user's stop */
    bool interrupted_stop; /* it has halted for an operation that was no longer waiting */
    int64_t generation;    /* of the newest request that has reached the host */
    const char *crash;     /* why it has halted, unless the guest chose to; else empty or NULL */
    const char *health;    /* of a running application with a check; else empty or NULL */
    bool has_exit_status;  /* it is a stopped application */
    int64_t exit_status;
};

const char *power_state_name(enum power_state state);
/* An unknown name yields POWER_STOPPED, from which nothing starts. */
enum power_state power_state_parse(const char *name);
/* The state that `volatile.last_state.power` (may be NULL) and the time of the last start imply. */
enum power_state power_state_derive(const char *last_state, int64_t used_ns);

/* Whether the instance is started again after its host's boot, a failover or a restore of its member. */
bool power_should_run(enum power_state state);
bool power_stopped_by_user(enum power_state state);
/* Whether the guest may have been asked to shut down. */
bool power_awaits_exit(enum power_state state);
bool power_is_request(enum power_event event);

/* Looks up the transition. Returns false, and leaves `next` alone, if the event changes nothing in this state. */
bool power_next(enum power_state state, enum power_event event, enum power_state *next);
/* The invariant of every transition. */
bool power_transition_is_valid(enum power_state state, enum power_event event, enum power_state next);
/* Whether the result of the operation that holds the instance counts, although a newer request has been accepted. */
bool power_late_result_counts(const struct power *power, enum power_event result);
/* Whether the state shows that a request for the opposite has followed a user's start or stop. */
bool power_contradicts(enum power_state state, enum power_event request);
/* The result that a host's report implies, or POWER_NO_EVENT. */
enum power_event power_observe(const struct power *power, const struct power_report *report);

struct autostart_facts { /* of a stopped instance, when its member's daemon starts */
    struct power power;
    struct power_report host;
    const char *autostart;         /* boot.autostart, or NULL */
    const char *origin, *location; /* the member where an evacuation has found it, or NULL; its current member */
    bool started_here;             /* on this member, at some time */
    bool booted;                   /* this is the first daemon since the host's boot or shutdown */
};
/* The request that starts the instance with its member's daemon, or POWER_NO_EVENT. */
enum power_event power_at_daemon_start(const struct autostart_facts *facts);

#endif
