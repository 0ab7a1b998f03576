/* See job_kinds.h. After a change here, run `tests/lint fix`, which writes the tables of docs/design/jobs.md. */
#include "job_kinds.h"

#include "proto/core/core.h"
#include <stdcountof.h>

static const struct job_kind_info kinds[JOB_KINDS] = {
    [JOB_CREATE] = {"create", "create", "fills the volumes of a new instance"},
    [JOB_START] = {"start", "start", "starts the instance"},
    [JOB_STOP] = {"stop", "stop", "shuts the instance down, or saves its state"},
    [JOB_FORCE_STOP] = {"force-stop", "stop", "kills the instance", true},
    [JOB_FORCE_STOP_EPHEMERAL] = {"force-stop-ephemeral", "stop", "kills and deletes an ephemeral instance", true},
    [JOB_RESTART] = {"restart", "restart", "shuts the instance down, and starts it"},
    [JOB_FORCE_RESTART] = {"force-restart", "restart", "kills the instance, and starts it", true},
    [JOB_FREEZE] = {"freeze", "freeze", "pauses the instance"},
    [JOB_UNFREEZE] = {"unfreeze", "unfreeze", "resumes the instance"},
    [JOB_UPDATE] = {"update", "update", "changes disks, the size of the root, and anything else"},
    [JOB_ADJUST] = {"adjust", "update", "changes limits, or devices other than disks"},
    [JOB_APPLY] = {"apply", "update", "makes the instance and its record agree, for the reconciler",
                   .is_automatic = true},
    [JOB_RENAME] = {"rename", "rename", "renames the instance"},
    [JOB_MIGRATE] = {"migrate", "migrate", "moves the instance, also in an evacuation or a failover"},
    [JOB_DELETE] = {"delete", "delete", "deletes the instance"},
    [JOB_REBUILD] = {"rebuild", "rebuild", "replaces the root with an image"},
    [JOB_REFRESH] = {"refresh", "refresh", "replaces the root with a copy"},
    [JOB_RESTORE] = {"restore", "restore", "replaces the root with a snapshot"},
    [JOB_RECOVER] = {"recover", "recover", "replaces the instance with a backup"},
    [JOB_SNAPSHOT] = {"snapshot", "snapshot", "creates or deletes a snapshot"},
    [JOB_SCHEDULED_SNAPSHOT] = {"scheduled-snapshot", "snapshot", "creates a snapshot for `snapshots.schedule`",
                                .is_automatic = true},
    [JOB_COPY] = {"copy", "copy", "reads the instance for a copy in this cluster"},
    [JOB_SEND] = {"send", "migrate", "sends the instance to another server"},
    [JOB_PUBLISH] = {"publish", "publish", "packs the instance as an image"},
    [JOB_REPLICATE] = {"replicate", "replicate", "takes the snapshot for the replicas", .is_automatic = true},
    [JOB_BACKUP] = {"backup", "backup", "finds the volumes of a backup again after they have moved",
                    .is_automatic = true},
    [JOB_CHECK] = {"check", "check", "examines an exit that the host has reported", .is_automatic = true},
    [JOB_INSPECT] = {"inspect", "check", "draws a conclusion from the state of an instance that nothing is changing"},
    [JOB_DUE_START] = {"due-start", "check", "decides whether to request a start that is owed"},
    [JOB_VISIT] = {"visit", "update", "admits a change of files, metadata or templates", true},
    [JOB_READ_DATA] = {"read-data", "backup", "begins a backup, which must not read a root that is shrinking", true},
    [JOB_LEASE] = {"lease", "check", "promises a member that the instance keeps its name and place briefly"},

    [JOB_VOLUME_MOVE] = {"move", "move", "moves the volume, alone or with its instance"},
    [JOB_VOLUME_REFRESH] = {"refresh", "refresh", "replaces the content with a copy"},
    [JOB_VOLUME_RESTORE] = {"restore", "restore", "replaces the content with a snapshot"},
    [JOB_VOLUME_RECOVER] = {"recover", "recover", "replaces the content with a backup"},
    [JOB_VOLUME_REMAP] = {"remap", "update", "changes `security.shifted` or `security.unmapped`"},
    [JOB_VOLUME_HAND_OVER] = {"hand-over", "move", "gives a volume in a shared pool to another member"},
    [JOB_VOLUME_DELETE] = {"delete", "delete", "deletes the volume"},
    [JOB_VOLUME_SNAPSHOT] = {"snapshot", "snapshot", "creates or deletes a snapshot"},
    [JOB_VOLUME_SCHEDULED_SNAPSHOT] = {"scheduled-snapshot", "snapshot", "creates a snapshot for `snapshots.schedule`",
                                       .is_automatic = true},
    [JOB_VOLUME_COPY] = {"copy", "copy", "reads the volume for a copy"},
    [JOB_VOLUME_UPDATE] = {"update", "update", "changes the configuration; may then claim `resize` or `remap`"},
    [JOB_VOLUME_RESIZE] = {"resize", "update", "changes the size"},
    [JOB_VOLUME_ATTACH] = {"attach", "attach", "attaches the volume to a starting or running instance"},
    [JOB_VOLUME_KEEP_OWNERS] = {"keep-owners", "attach", "attaches a volume that another member is using too"},
    [JOB_VOLUME_CHANGE_OWNERS] = {"change-owners", "attach", "attaches such a volume first, and may shift its files"},
    [JOB_VOLUME_VISIT] = {"visit", "update", "admits a client, or the server itself, to the files", true},
    [JOB_VOLUME_PIN] = {"pin", "update", "writes the description of a volume in a shared pool"},
};

static_assert(JOB_KINDS < 64, "a set of kinds is one word");
#define KIND(name) (UINT64_C(1) << JOB_##name)
#define ANY UINT64_MAX

#define FORCED_STOPS (KIND(FORCE_STOP) | KIND(FORCE_STOP_EPHEMERAL))
#define STOPS (KIND(STOP) | FORCED_STOPS)
#define RESTARTS (KIND(RESTART) | KIND(FORCE_RESTART))
#define SNAPSHOTS (KIND(SNAPSHOT) | KIND(SCHEDULED_SNAPSHOT))
/* These only read the instance, and must cope with its crash anyway. A replica is not among them, because a torn one
 * would replace the last good one. */
#define READERS (SNAPSHOTS | KIND(COPY) | KIND(SEND) | KIND(PUBLISH) | KIND(BACKUP))
#define TRANSFERS (KIND(MIGRATE) | KIND(COPY) | KIND(SEND) | KIND(PUBLISH))
#define INSPECTIONS (KIND(INSPECT) | KIND(DUE_START))
#define KEEP_LOCATION                                                                                                  \
    (KIND(CREATE) | KIND(START) | STOPS | RESTARTS | KIND(FREEZE) | KIND(UNFREEZE) | SNAPSHOTS | INSPECTIONS)
#define REPLACE_CONTENT                                                                                                \
    (KIND(VOLUME_MOVE) | KIND(VOLUME_REFRESH) | KIND(VOLUME_RESTORE) | KIND(VOLUME_RECOVER) | KIND(VOLUME_REMAP))

/* The first rule that matches a pair decides. A pair without a rule waits. */
static const struct rule {
    uint64_t first, second;
    enum job_relation relation;
    bool is_one_way; /* it applies only if `first` is requested while `second` is held */
} rules[] = {
    {FORCED_STOPS | KIND(FORCE_RESTART), STOPS, JOB_COEXISTS, true},
    {FORCED_STOPS, INSPECTIONS, JOB_COEXISTS, true},
    {KIND(FORCE_STOP), KIND(RESTART) | READERS | KIND(REFRESH), JOB_COEXISTS, true},
    {KIND(FORCE_STOP), KIND(MIGRATE) | KIND(RESTORE) | KIND(RECOVER), JOB_COEXISTS_UNLESS_ALONE, true},
    {KIND(ADJUST) | KIND(FREEZE) | KIND(UNFREEZE), TRANSFERS, JOB_COEXISTS_IN_COPY, true},
    /* For changes of profiles. The switch of a move repeats a change of the size that this has made meanwhile. */
    {KIND(APPLY), KIND(MIGRATE), JOB_COEXISTS_IN_COPY, true},
    {INSPECTIONS, INSPECTIONS | KIND(CHECK), JOB_COEXISTS},
    /* The same sweep finds a pending change. The start itself waits for that, and so keeps its place in the order. */
    {KIND(DUE_START), KIND(APPLY), JOB_COEXISTS},
    {KIND(VISIT), ANY & ~(KIND(MIGRATE) | KIND(SEND)), JOB_COEXISTS},
    {KIND(READ_DATA), ANY & ~(KIND(UPDATE) | KIND(APPLY)), JOB_COEXISTS},
    {KIND(LEASE), KIND(LEASE) | KEEP_LOCATION, JOB_COEXISTS},

    {KIND(VOLUME_COPY), KIND(VOLUME_COPY), JOB_COEXISTS},
    {KIND(VOLUME_ATTACH), KIND(VOLUME_MOVE), JOB_COEXISTS_FOR_INSTANCE, true},
    {KIND(VOLUME_UPDATE), ANY & ~KIND(VOLUME_UPDATE), JOB_COEXISTS},
    {KIND(VOLUME_CHANGE_OWNERS), KIND(VOLUME_CHANGE_OWNERS) | KIND(VOLUME_VISIT), JOB_COEXISTS_ON_MEMBER},
    {KIND(VOLUME_CHANGE_OWNERS), KIND(VOLUME_KEEP_OWNERS), JOB_WAITS},
    /* These two are claimed only under `attach`, which excludes the rest. */
    {KIND(VOLUME_CHANGE_OWNERS) | KIND(VOLUME_KEEP_OWNERS), ANY, JOB_COEXISTS},
    {KIND(VOLUME_PIN), ANY & ~KIND(VOLUME_HAND_OVER), JOB_COEXISTS},
    {KIND(VOLUME_RESIZE) | KIND(VOLUME_ATTACH) | KIND(VOLUME_VISIT), ANY & ~(REPLACE_CONTENT | KIND(VOLUME_HAND_OVER)),
     JOB_COEXISTS},
};

const struct job_kind_info *job_kind_info(enum job_kind kind)
{
    covey_assert(kind < JOB_KINDS);
    return &kinds[kind];
}

enum job_object job_kind_object(enum job_kind kind)
{
    return kind < JOB_FIRST_VOLUME_KIND ? JOB_ON_INSTANCE : JOB_ON_VOLUME;
}

static bool matches(const struct rule *rule, enum job_kind first, enum job_kind second)
{
    return (rule->first >> first & 1) != 0 && (rule->second >> second & 1) != 0;
}

enum job_relation job_kind_relation(enum job_kind requested, enum job_kind held)
{
    covey_assert(job_kind_object(requested) == job_kind_object(held));
    for (const struct rule *rule = rules; rule < rules + countof(rules); rule++) {
        if (matches(rule, requested, held) || (!rule->is_one_way && matches(rule, held, requested))) {
            return rule->relation;
        }
    }
    return JOB_WAITS;
}

enum job_phase job_kind_first_phase(enum job_kind kind)
{
    const bool is_on_instance = job_kind_object(kind) == JOB_ON_INSTANCE;
    return is_on_instance && job_kind_relation(JOB_FORCE_STOP, kind) == JOB_COEXISTS_UNLESS_ALONE ? JOB_PHASE_STOP
                                                                                                  : JOB_PHASE_ALONE;
}

/* A stop must not cost the user an instance that is being created or recovered.
 * A deletion makes only a move pointless. */
bool job_kind_interrupts(enum job_kind emergency, enum job_kind held)
{
    static const struct rule spared = {FORCED_STOPS | KIND(FORCE_RESTART), KIND(CREATE) | KIND(RECOVER)};
    return emergency == JOB_DELETE ? held == JOB_MIGRATE : !matches(&spared, emergency, held);
}
