/* See migration.h. */
#include "migration.h"

#include "source.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include <string.h>

typedef Covey__Internal__V1__MigrationSession MigrationSession;
typedef Covey__Internal__V1__MigrationSnapshot MigrationSnapshot;
typedef Covey__Internal__V1__SendMigrationRequest SendRequest;
typedef Covey__Internal__V1__VolumeSettings VolumeSettings;

enum { IDENTITY_BYTES_MAX = 255 };
enum { SECRET_BYTES = 32, OPEN_MS = 60000, HARD_LINKS_BYTES_MAX = 6 << 20 /* they are stored with the operation */ };

/* ---- requests ---- */

void *migration_new_secrets(const ProtobufCMessageDescriptor *entry, size_t *count, const char **metadata,
                            struct arena *arena)
{
    char control[2 * SECRET_BYTES + 1], fs[2 * SECRET_BYTES + 1];
    struct settings secrets = {0};
    random_hex(control, SECRET_BYTES);
    random_hex(fs, SECRET_BYTES);
    settings_set(&secrets, "control", control, arena);
    settings_set(&secrets, "fs", fs, arena);
    *metadata = arena_printf(arena, "{\"control\":\"%s\",\"fs\":\"%s\"}", control, fs);
    return settings_to_map(&secrets, entry, count, arena);
}

int migration_check_pull(const char *url, size_t secret_count, struct error *err)
{
    if (!str_prefix(url, "https://") || secret_count == 0) {
        return error_invalid(err, "source",
                             "source: a migration needs the URL of an operation and the secrets of its streams");
    }
    return STATUS_OK;
}

int migration_check_links(size_t bytes, struct error *err)
{
    if (bytes > HARD_LINKS_BYTES_MAX) {
        return error_invalid(err, "source.hard_links", "source.hard_links: it may have at most %d MiB",
                             HARD_LINKS_BYTES_MAX >> 20);
    }
    return STATUS_OK;
}

Covey__V1__MigrationTarget *migration_target(Covey__V1__MigrationTarget *push, const char **metadata,
                                             struct arena *arena, struct error *err)
{
    *metadata = NULL;
    if (push != NULL && (!str_prefix(push->operation, "https://") || push->n_websockets == 0)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "target: needs the URL of an operation and the secrets of its streams");
        return NULL;
    }
    if (push != NULL) {
        return push;
    }
    Covey__V1__MigrationTarget *target = arena_alloc(arena, sizeof *target);
    covey__v1__migration_target__init(target);
    target->websockets = migration_new_secrets(&covey__v1__migration_target__websockets_entry__descriptor,
                                               &target->n_websockets, metadata, arena);
    return target;
}

/* ---- sessions ---- */

static void end_session(uint64_t member, bool confirm, const char *operation)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    Covey__Internal__V1__CancelExecRequest request = COVEY__INTERNAL__V1__CANCEL_EXEC_REQUEST__INIT;
    request.operation = (char *)operation;
    arena_init(&arena);
    const struct agent_route route = to_agent(member, &arena, 0);
    const int status = confirm ? agent_confirm_migration(route, &request, NULL, &err)
                               : agent_cancel_migration(route, &request, NULL, &err);
    if (status != STATUS_OK) {
        log_warn("migration.end", "method=%s operation=%s error=\"%s\"",
                 confirm ? "ConfirmMigration" : "CancelMigration", operation, err.text);
    }
    arena_clear(&arena);
}

void migration_cancel(uint64_t member, const char *operation)
{
    end_session(member, false, operation);
}

void migration_confirm(uint64_t member, const char *operation)
{
    end_session(member, true, operation);
}

static void cancel_session(struct op *op, void *ud)
{
    migration_cancel(*(const uint64_t *)ud, op_uuid(op));
}

/* Cancelling the operation ends this session on `member`. */
static MigrationSession *new_session(struct op *op, uint64_t member, const struct migration_peer *peer)
{
    struct arena *arena = op_arena(op);
    MigrationSession *session = arena_alloc(arena, sizeof *session);
    covey__internal__v1__migration_session__init(session);
    session->operation = (char *)op_uuid(op);
    session->url = (char *)peer->url;
    session->certificate = (char *)peer->certificate;
    session->secrets = settings_to_map(
        &peer->secrets, &covey__internal__v1__migration_session__secrets_entry__descriptor, &session->n_secrets, arena);
    uint64_t *kept = arena_alloc(arena, sizeof *kept);
    *kept = member;
    op_on_cancel(op, cancel_session, kept);
    op_follow_requestor(op);
    return session;
}

static MigrationSnapshot *new_snapshot(const char *name, Covey__Internal__V1__VolumeSpec *volume, struct arena *arena)
{
    MigrationSnapshot *snapshot = arena_alloc(arena, sizeof *snapshot);
    covey__internal__v1__migration_snapshot__init(snapshot);
    snapshot->name = (char *)name;
    snapshot->volume = volume;
    return snapshot;
}

/* ---- receiving ---- */

static void adopt_settings(struct transfer_part *part, const VolumeSettings *received, bool custom, struct arena *arena)
{
    if (received == NULL) {
        return;
    }
    part->settings_received = true;
    part->description = received->description;
    if (!custom) { /* the configuration of a custom volume was admitted before the data arrived */
        settings_from_map(&part->config, received->config, received->n_config, arena);
    }
}

static void adopt_identity(struct transfer *transfer, const char *identity)
{
    if (!str_empty(identity) && strlen(identity) <= IDENTITY_BYTES_MAX) {
        transfer->identity = identity;
    }
}

/* The offers of LXD and Incus lack these times for a custom volume. */
static void adopt_times(struct transfer_part *part, const MigrationSnapshot *received)
{
    part->created_ns = part->created_ns != 0 ? part->created_ns : received->created_at;
    part->expires_ns = part->expires_ns != 0 ? part->expires_ns : received->expires_at;
}

/* The settings of the volumes are not in the offer, but in the sender's first message. */
static void adopt_received(struct transfer *transfer, const Covey__Internal__V1__TakenMigration *taken)
{
    struct arena *arena = op_arena(transfer->op);
    const bool custom = transfer->instance == NULL;
    transfer->keys = taken->keys;
    adopt_identity(transfer, taken->identity);
    adopt_settings(&transfer->volume, taken->settings, custom, arena);
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        for (size_t k = 0; k < taken->n_snapshots; k++) {
            if (strcmp(taken->snapshots[k]->name, transfer->snapshots[i].name) != 0) {
                continue;
            }
            adopt_settings(&transfer->snapshots[i], taken->snapshots[k]->settings, custom, arena);
            if (custom) {
                adopt_times(&transfer->snapshots[i], taken->snapshots[k]);
            }
        }
    }
}

static int receive_all(struct transfer *transfer, struct error *err)
{
    struct arena *arena = op_arena(transfer->op);
    Covey__Internal__V1__TakeMigrationRequest request = COVEY__INTERNAL__V1__TAKE_MIGRATION_REQUEST__INIT;
    Covey__Internal__V1__TakenMigration *answer = NULL;
    request.operation = (char *)op_uuid(transfer->op);
    request.spec = transfer->instance;
    request.volume = transfer->instance == NULL ? transfer->volume.target : NULL;
    request.like = transfer->like;
    request.ids = (char *)transfer->sender_id_map;
    request.hard_links = transfer->hard_links;
    request.waits = true;
    request.is_carried = transfer->carried > 0;
    request.chooses_carried = transfer->chooses_carried;
    request.wanted_carried = transfer->wanted_carried;
    request.n_wanted_carried = transfer->wanted_carried_count;
    request.snapshots = arena_alloc(arena, (transfer->snapshot_count + 1) * sizeof(void *));
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        const struct transfer_part *part = &transfer->snapshots[i];
        request.snapshots[request.n_snapshots++] = new_snapshot(part->name, part->target, arena);
    }
    if (agent_take_migration(transfer__route(transfer), &request, &answer, err) != STATUS_OK) {
        transfer->peer_waits = false; /* the member has reported the failure to the sender */
        return (int)err->code;
    }
    adopt_received(transfer, answer);
    return STATUS_OK;
}

static void report_outcome(struct transfer *transfer, bool stored)
{
    if (transfer->peer_waits) {
        end_session(transfer->member, stored, op_uuid(transfer->op));
        transfer->peer_waits = false;
    }
}

static const struct transfer_source other_server = {
    .fetch_volume = receive_all, .finish = report_outcome, .times_in_seconds = true};

int transfer_from_server(struct transfer *transfer, uint64_t member, const struct migration_peer *peer,
                         struct error *err)
{
    Covey__Internal__V1__MigrationOffer *answer = NULL;
    const MigrationSession *session = new_session(transfer->op, member, peer);
    if (agent_open_migration(to_agent_as_leader(member, op_arena(transfer->op), OPEN_MS), session, &answer, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    transfer->source = &other_server;
    transfer->member = member;
    transfer->offer = answer;
    adopt_identity(transfer, answer->identity);
    transfer->peer_waits = true;
    return STATUS_OK;
}

void transfer_from_session(struct transfer *transfer, unsigned carried)
{
    transfer->source = &other_server;
    transfer->carried = carried;
}

void transfer_add_offered(struct transfer *transfer)
{
    for (size_t i = 0; i < transfer->offer->n_snapshots; i++) {
        const MigrationSnapshot *offered = transfer->offer->snapshots[i];
        transfer_add_snapshot(transfer, (struct transfer_part){.name = offered->name,
                                                               .created_ns = offered->created_at,
                                                               .expires_ns = offered->expires_at,
                                                               .was = offered->was});
    }
}

/* ---- sending ---- */

static MigrationSession *new_sending_session(const struct transfer *transfer, const Covey__V1__MigrationTarget *target)
{
    struct migration_peer peer = {.url = target->operation, .certificate = target->certificate};
    settings_from_map(&peer.secrets, target->websockets, target->n_websockets, op_arena(transfer->op));
    MigrationSession *session = new_session(transfer->op, transfer->from, &peer);
    session->sends = true;
    return session;
}

int migration_await_receiver(struct transfer *transfer, const Covey__V1__MigrationTarget *target, struct error *err)
{
    const MigrationSession *session = new_sending_session(transfer, target);
    return agent_open_migration(to_agent_as_leader(transfer->from, op_arena(transfer->op), OPEN_MS), session, NULL,
                                err);
}

static VolumeSettings *settings_of(const struct transfer_part *part, struct arena *arena)
{
    VolumeSettings *settings = arena_alloc(arena, sizeof *settings);
    covey__internal__v1__volume_settings__init(settings);
    settings->description = (char *)part->description;
    settings->config = settings_to_map(&part->config, &covey__internal__v1__volume_settings__config_entry__descriptor,
                                       &settings->n_config, arena);
    return settings;
}

static MigrationSnapshot *offer_snapshot(const struct transfer_part *part, struct arena *arena)
{
    MigrationSnapshot *snapshot = new_snapshot(part->name, part->source, arena);
    snapshot->created_at = part->created_ns;
    snapshot->expires_at = part->expires_ns;
    snapshot->settings = settings_of(part, arena);
    snapshot->was = part->was;
    if (snapshot->was == NULL) { /* LXD expects the configuration of a custom volume's snapshot here too */
        snapshot->was = arena_alloc(arena, sizeof *snapshot->was);
        covey__v1__instance_snapshot__init(snapshot->was);
        snapshot->was->config = settings_to_map(&part->config, &covey__v1__instance_snapshot__config_entry__descriptor,
                                                &snapshot->was->n_config, arena);
    }
    return snapshot;
}

static SendRequest *describe_sending(const struct transfer *transfer, bool custom, struct arena *arena)
{
    SendRequest *request = arena_alloc(arena, sizeof *request);
    covey__internal__v1__send_migration_request__init(request);
    request->custom = custom;
    request->identity = transfer->identity != NULL ? (char *)transfer->identity : "";
    request->volume = transfer->volume.source;
    request->settings = settings_of(&transfer->volume, arena);
    request->snapshots = arena_alloc(arena, (transfer->snapshot_count + 1) * sizeof(void *));
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        request->snapshots[request->n_snapshots++] = offer_snapshot(&transfer->snapshots[i], arena);
    }
    return request;
}

static int send_request(const struct transfer *transfer, const Covey__V1__MigrationTarget *target, SendRequest *request,
                        Covey__Internal__V1__SendMigrationResponse **response, struct error *err)
{
    request->session = new_sending_session(transfer, target);
    return agent_send_migration(transfer__route_to(transfer, transfer->from, transfer->freezes_source), request,
                                response, err);
}

int migration_send(const struct transfer *transfer, const Covey__V1__MigrationTarget *target, bool custom,
                   struct error *err)
{
    return send_request(transfer, target, describe_sending(transfer, custom, op_arena(transfer->op)), NULL, err);
}

int migration_send_instance(const struct transfer *root, const Covey__V1__MigrationTarget *target,
                            struct migration_carried *carried, struct error *err)
{
    struct arena *arena = op_arena(root->op);
    SendRequest *request = describe_sending(root, false, arena);
    Covey__Internal__V1__SendMigrationResponse *response = NULL;
    request->carried_list = carried->count > 0 ? (char *)carried->list : "";
    request->carried = arena_alloc(arena, (carried->count + 1) * sizeof(void *));
    for (size_t i = 0; i < carried->count; i++) {
        request->carried[request->n_carried++] = describe_sending(carried->volumes[i], true, arena);
    }
    if (send_request(root, target, request, &response, err) != STATUS_OK) {
        return (int)err->code;
    }
    carried->sent = response->carried;
    carried->sent_count = response->n_carried;
    return STATUS_OK;
}
