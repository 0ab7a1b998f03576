/* Serves covey.v1.BackupRecovery, on the leader. The handler blocks on the target. See recover.h. */
#include "recover.h"

#include "server/cluster/members.h"
#include "server/services/backups/stored.h"
#include "server/services/instances/run/power.h"
#include <string.h>

static int check_request(const Covey__V1__RecoverBackupRequest *request, struct error *err)
{
    if (str_empty(request->key) == str_empty(request->source)) {
        return error_invalid(err, "key", "Exactly one of key and source must be set");
    }
    if (request->disk && (str_empty(request->name) || request->in_place || request->keep_volumes || request->start)) {
        return error_invalid(err, "disk",
                             "disk: needs a name for the new volume, and excludes in_place, keep_volumes and start");
    }
    if (request->host_is_off && !request->in_place) {
        return error_invalid(err, "host_is_off", "host_is_off: needs in_place");
    }
    for (size_t i = 0; i < request->n_renamed_volumes; i++) {
        if (!request->keep_volumes || strchr(request->renamed_volumes[i]->value, '/') == NULL) {
            return error_invalid(err, "renamed_volumes",
                                 "renamed_volumes: needs keep_volumes, and values of the form POOL/NAME");
        }
    }
    return STATUS_OK;
}

static char *metadata_of(const struct recovery *recovery, const Covey__V1__RecoveryPlan *created)
{
    struct buf text = {0};
    buf_puts(&text, "{\"plan\":");
    codec_to_json(&recovery__show(recovery)->base, &text);
    if (created != NULL && created->n_notes > 0) {
        buf_puts(&text, ",\"" RECOVERY_CREATED_KEY "\":");
        codec_to_json(&created->base, &text);
    }
    buf_puts(&text, "}");
    char *out = arena_strdup(recovery->arena, text.data);
    buf_free(&text);
    return out;
}

static int answer_dry_run(const struct recovery *recovery, Covey__V1__Operation **response, struct error *err)
{
    if (op_dry_run(&recovery__show(recovery)->base, recovery->arena, (ProtobufCMessage **)response, err) != STATUS_OK) {
        return (int)err->code;
    }
    (*response)->location = (char *)recovery->member_name;
    (*response)->metadata = codec_struct_from_json(metadata_of(recovery, NULL), recovery->arena, err);
    return (*response)->metadata != NULL ? STATUS_OK : (int)err->code;
}

/* The operation plans again, but does not read the other targets. */
static void note_other_targets(struct recovery *recovery, Covey__V1__RecoveryPlan *carried)
{
    struct target_note *found = NULL;
    const size_t count = recovery__compare_targets(recovery, &found);
    Covey__V1__RecoveryNote **notes = arena_alloc(recovery->arena, (carried->n_notes + count + 1) * sizeof(void *));
    for (size_t i = 0; i < carried->n_notes; i++) {
        notes[i] = carried->notes[i];
    }
    carried->notes = notes;
    for (size_t i = 0; i < count; i++) {
        Covey__V1__RecoveryNote *note = recovery__note(recovery, "%s", found[i].text);
        note->other_target = (char *)found[i].target;
        notes[carried->n_notes++] = note;
    }
}

static int recover_backup(struct rpc_call *call, const Covey__V1__RecoverBackupRequest *request,
                          Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct recovery recovery = {.arena = rpc_arena(call), .request = request};
    Covey__V1__RecoverBackupRequest stored = *request;
    Covey__V1__RecoveryPlan created = COVEY__V1__RECOVERY_PLAN__INIT;
    struct op_spec op = {.kind = &recovery__kind, .request = &stored.base};
    if (check_request(request, err) != STATUS_OK) {
        return (int)err->code;
    }
    int checks = recovery__choose(&recovery, err);
    checks = checks == STATUS_OK ? recovery__plan_request(call, &recovery, &created, err)
                                 : recovery__hint_targets(&recovery, err);
    if (checks == STATUS_OK) {
        note_other_targets(&recovery, &created);
        checks = recovery__check_complete(&recovery, err);
    }
    if (checks == STATUS_OK) {
        checks = recovery__check_space(&recovery, err);
    }
    if (request->dry_run) {
        return checks == STATUS_OK ? answer_dry_run(&recovery, response, err) : checks;
    }
    if (checks == STATUS_OK) {
        stored.key = (char *)recovery.backup->key; /* a newer backup may arrive before the operation runs again */
        stored.start |= recovery.lost.instance != NULL && power_should_run(recovery.lost.instance->power.state);
        op.project = recovery.project;
        op.member = recovery.member;
        op.metadata_json = metadata_of(&recovery, &created);
        op.resources_json = recovery.root != NULL ? instance_resources(recovery.arena, recovery.project, recovery.name)
                                                  : volume_resources(&recovery.volumes[0].import.place, recovery.arena);
    }
    return op_create_checked(call, &op, checks, response, err);
}

void backup_recovery_bind(void)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Api_BackupRecovery, RecoverBackup, recover_backup)};
    static const struct rpc_binding between_members[] = {RPC_METHOD(Internal_BackupFetches, FetchBackup, fetch_backup)};
    op_register(&recovery__kind);
    rpc_bind("covey.v1.BackupRecovery", bindings, 1, NULL);
    rpc_bind("covey.internal.v1.BackupFetches", between_members, 1, NULL);
}
