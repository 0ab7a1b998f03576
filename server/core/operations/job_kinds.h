/* The kinds of claims that a job can have on an instance or a custom volume, and which of them coexist. Pure; see
 * docs/design/jobs.md. */
#ifndef COVEY_SERVER_CORE_OPERATIONS_JOB_KINDS_H
#define COVEY_SERVER_CORE_OPERATIONS_JOB_KINDS_H

enum job_object { JOB_ON_INSTANCE, JOB_ON_VOLUME };

/* job_kinds.c says what each kind is for. The numbers are neither stored nor sent. */
enum job_kind {
    JOB_CREATE,
    JOB_START,
    JOB_STOP,
    JOB_FORCE_STOP,
    JOB_FORCE_STOP_EPHEMERAL,
    JOB_RESTART,
    JOB_FORCE_RESTART,
    JOB_FREEZE,
    JOB_UNFREEZE,
    JOB_UPDATE,
    JOB_ADJUST,
    JOB_APPLY,
    JOB_RENAME,
    JOB_MIGRATE,
    JOB_DELETE,
    JOB_REBUILD,
    JOB_REFRESH,
    JOB_RESTORE,
    JOB_RECOVER,
    JOB_SNAPSHOT,
    JOB_SCHEDULED_SNAPSHOT,
    JOB_COPY,
    JOB_SEND,
    JOB_PUBLISH,
    JOB_REPLICATE,
    JOB_BACKUP,
    JOB_CHECK,
    JOB_INSPECT,
    JOB_DUE_START,
    JOB_VISIT,
    JOB_READ_DATA,
    JOB_LEASE,

    JOB_VOLUME_MOVE,
    JOB_VOLUME_REFRESH,
    JOB_VOLUME_RESTORE,
    JOB_VOLUME_RECOVER,
    JOB_VOLUME_REMAP,
    JOB_VOLUME_HAND_OVER,
    JOB_VOLUME_DELETE,
    JOB_VOLUME_SNAPSHOT,
    JOB_VOLUME_SCHEDULED_SNAPSHOT,
    JOB_VOLUME_COPY,
    JOB_VOLUME_UPDATE,
    JOB_VOLUME_RESIZE,
    JOB_VOLUME_ATTACH,
    JOB_VOLUME_KEEP_OWNERS,
    JOB_VOLUME_CHANGE_OWNERS,
    JOB_VOLUME_VISIT,
    JOB_VOLUME_PIN,

    JOB_KINDS,
    JOB_FIRST_VOLUME_KIND = JOB_VOLUME_MOVE,
};

struct job_kind_info {
    const char *name;    /* in documents and tests */
    const char *action;  /* in the error for a busy object; LXD's word if LXD has one */
    const char *purpose; /* for the design page */
    bool is_urgent;      /* it waits for no job that is itself only waiting */
    bool is_automatic;   /* a user cannot foresee it, so a user's wait begins when it has ended */
};

enum job_relation {
    JOB_WAITS,
    JOB_COEXISTS,
    JOB_COEXISTS_ON_MEMBER,    /* if both claims name the same member */
    JOB_COEXISTS_FOR_INSTANCE, /* if both claims name the same instance */
    JOB_COEXISTS_IN_COPY,      /* while the holder is in JOB_PHASE_COPY */
    JOB_COEXISTS_UNLESS_ALONE, /* while the holder is not in JOB_PHASE_ALONE */
};

/* What a long job admits beside itself at the moment. Each phase admits more than the one before. */
enum job_phase {
    JOB_PHASE_ALONE, /* it starts its instance, moves it live, or has no phases */
    JOB_PHASE_STOP,  /* it copes with a forced stop, and starts nothing */
    JOB_PHASE_COPY,  /* it only reads data, and also copes with pauses and with changes other than those of disks */
};

const struct job_kind_info *job_kind_info(enum job_kind kind);
enum job_object job_kind_object(enum job_kind kind);
/* Both kinds must be for the same type of object. The order matters: a forced stop begins during a stop, but a stop
 * waits for a forced one. */
enum job_relation job_kind_relation(enum job_kind requested, enum job_kind held);
/* The phase in which a job of this kind begins. */
enum job_phase job_kind_first_phase(enum job_kind kind);
/* Whether an emergency that has to wait for the holder may cancel the holder's work. */
bool job_kind_interrupts(enum job_kind emergency, enum job_kind held);

#endif
