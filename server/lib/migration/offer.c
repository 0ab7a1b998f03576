/* Converts the messages of LXD's migration protocol (covey/internal/v1/lxd_migration.proto) to and from covey's. */
#include "offer.h"
#include "incus_keys.h"

#include "covey/internal/v1/lxd_migration.pb-c.h"
#include "proto/core/cleanup.h"
#include "proto/rpc/codec.h"
#include <stdlib.h>
#include <string.h>

enum { FORM_RSYNC = 0, FORM_DISK = 4, INDEX_VERSION = 1, SECOND_NS = 1000000000, SNAPSHOTS_MAX = 10000 };

typedef Covey__Internal__V1__Lxd__Header Header;
typedef Covey__Internal__V1__Lxd__Setting Setting;
typedef Covey__Internal__V1__Lxd__SnapshotOffer SnapshotOffer;
typedef Covey__Internal__V1__MigrationSnapshot Snapshot;

/* Present fields are written even when they are 0. */
#define PRESENT(message, field, kind, given) ((message)->field = (given), (message)->_##field##_case = (kind))
#define LXD(name) COVEY__INTERNAL__V1__LXD__##name

static int send_message(struct migration_stream *control, const ProtobufCMessage *message, struct error *err)
{
    size_t len = protobuf_c_message_get_packed_size(message);
    uint8_t *data = xmalloc(len + 1);
    protobuf_c_message_pack(message, data);
    int status = migration_stream_write(control, data, len, err);
    free(data);
    return status;
}

static ProtobufCMessage *receive_message(struct migration_stream *control, const ProtobufCMessageDescriptor *type,
                                         struct arena *arena, struct error *err)
{
    struct buf data = {0};
    ProtobufCMessage *out = NULL;
    if (migration_stream_read_message(control, &data, err) == STATUS_OK) {
        out = codec_unpack(type, (const uint8_t *)(data.data != NULL ? data.data : ""), data.len, arena, err);
    }
    buf_free(&data);
    return out;
}

/* ---- to the other server ---- */

static Setting *setting(const char *key, const char *value, struct arena *arena)
{
    Setting *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__lxd__setting__init(out);
    PRESENT(out, key, LXD(SETTING___KEY_KEY), (char *)key);
    PRESENT(out, value, LXD(SETTING___VALUE_VALUE), (char *)value);
    return out;
}

static SnapshotOffer *offer_snapshot(const Snapshot *from, struct arena *arena)
{
    const Covey__V1__InstanceSnapshot *was = from->was;
    SnapshotOffer *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__lxd__snapshot_offer__init(out);
    PRESENT(out, name, LXD(SNAPSHOT_OFFER___NAME_NAME), from->name);
    PRESENT(out, ephemeral, LXD(SNAPSHOT_OFFER___EPHEMERAL_EPHEMERAL), was->ephemeral);
    PRESENT(out, architecture, LXD(SNAPSHOT_OFFER___ARCHITECTURE_ARCHITECTURE), architecture_id(was->architecture));
    PRESENT(out, stateful, LXD(SNAPSHOT_OFFER___STATEFUL_STATEFUL), false);
    PRESENT(out, created_at, LXD(SNAPSHOT_OFFER___CREATED_AT_CREATED_AT), from->created_at / SECOND_NS);
    PRESENT(out, expires_at, LXD(SNAPSHOT_OFFER___EXPIRES_AT_EXPIRES_AT), from->expires_at / SECOND_NS);
    PRESENT(out, created_ns, LXD(SNAPSHOT_OFFER___CREATED_NS_CREATED_NS), from->created_at);
    out->profiles = was->profiles;
    out->n_profiles = was->n_profiles;
    out->config = arena_alloc(arena, (was->n_config + 1) * sizeof(void *));
    for (size_t i = 0; i < was->n_config; i++) {
        out->config[out->n_config++] = setting(was->config[i]->key, was->config[i]->value, arena);
    }
    out->devices = arena_alloc(arena, (was->n_devices + 1) * sizeof(void *));
    for (size_t i = 0; i < was->n_devices; i++) {
        const Covey__V1__Device *options = was->devices[i]->value;
        Covey__Internal__V1__Lxd__SettingsOfDevice *device = arena_alloc(arena, sizeof *device);
        covey__internal__v1__lxd__settings_of_device__init(device);
        PRESENT(device, name, LXD(SETTINGS_OF_DEVICE___NAME_NAME), was->devices[i]->key);
        size_t count = options != NULL ? options->n_options : 0;
        device->options = arena_alloc(arena, (count + 1) * sizeof(void *));
        for (size_t k = 0; k < count; k++) {
            device->options[device->n_options++] = setting(options->options[k]->key, options->options[k]->value, arena);
        }
        out->devices[out->n_devices++] = device;
    }
    return out;
}

static void offer_ids(const json_t *ids, Header *out, struct arena *arena)
{
    const json_t *one;
    size_t i;
    out->ids = arena_alloc(arena, (json_array_size(ids) + 1) * sizeof(void *));
    json_array_foreach(ids, i, one)
    {
        Covey__Internal__V1__Lxd__IdRange *range = arena_alloc(arena, sizeof *range);
        covey__internal__v1__lxd__id_range__init(range);
        PRESENT(range, users, LXD(ID_RANGE___USERS_USERS), json_is_true(json_object_get(one, "Isuid")));
        PRESENT(range, groups, LXD(ID_RANGE___GROUPS_GROUPS), json_is_true(json_object_get(one, "Isgid")));
        PRESENT(range, host, LXD(ID_RANGE___HOST_HOST), (int32_t)json_integer_value(json_object_get(one, "Hostid")));
        PRESENT(range, inside, LXD(ID_RANGE___INSIDE_INSIDE),
                (int32_t)json_integer_value(json_object_get(one, "Nsid")));
        PRESENT(range, size, LXD(ID_RANGE___SIZE_SIZE), (int32_t)json_integer_value(json_object_get(one, "Maprange")));
        out->ids[out->n_ids++] = range;
    }
}

int migration_offer_send(struct migration_stream *control, const struct migration_offer *offer, struct error *err)
{
    Header header = LXD(HEADER__INIT);
    Covey__Internal__V1__Lxd__RsyncFeatures rsync = LXD(RSYNC_FEATURES__INIT);
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    PRESENT(&header, form, LXD(HEADER___FORM_FORM), offer->disk ? FORM_DISK : FORM_RSYNC);
    PRESENT(&header, refresh, LXD(HEADER___REFRESH_REFRESH), offer->refresh);
    PRESENT(&header, memory_in_advance, LXD(HEADER___MEMORY_IN_ADVANCE_MEMORY_IN_ADVANCE), false);
    PRESENT(&rsync, xattrs, LXD(RSYNC_FEATURES___XATTRS_XATTRS), offer->xattrs);
    PRESENT(&rsync, links, LXD(RSYNC_FEATURES___LINKS_LINKS), offer->links);
    PRESENT(&rsync, checksums, LXD(RSYNC_FEATURES___CHECKSUMS_CHECKSUMS), offer->checksums);
    if (offer->unprivileged) {
        PRESENT(&rsync, unprivileged, LXD(RSYNC_FEATURES___UNPRIVILEGED_UNPRIVILEGED), true);
    }
    PRESENT(&header, size, LXD(HEADER___SIZE_SIZE), offer->size);
    PRESENT(&header, extents, LXD(HEADER___EXTENTS_EXTENTS), offer->extents);
    if (!str_empty(offer->identity)) {
        PRESENT(&header, identity, LXD(HEADER___IDENTITY_IDENTITY), offer->identity);
    }
    if (!str_empty(offer->carried_list)) {
        PRESENT(&header, carried_list, LXD(HEADER___CARRIED_LIST_CARRIED_LIST), offer->carried_list);
    }
    if (offer->chooses_carried) {
        PRESENT(&header, chooses_carried, LXD(HEADER___CHOOSES_CARRIED_CHOOSES_CARRIED), true);
    }
    header.wanted_carried = offer->wanted_carried;
    header.n_wanted_carried = offer->wanted_carried_count;
    if (offer->index) {
        PRESENT(&header, index, LXD(HEADER___INDEX_INDEX), INDEX_VERSION);
    }
    rsync.delete_ = !offer->no_delete;
    rsync._delete_case = LXD(RSYNC_FEATURES___DELETE_DELETE);
    PRESENT(&rsync, compress, LXD(RSYNC_FEATURES___COMPRESS_COMPRESS), offer->compress);
    PRESENT(&rsync, bidirectional, LXD(RSYNC_FEATURES___BIDIRECTIONAL_BIDIRECTIONAL), !offer->fixed);
    PRESENT(&header, rsync, LXD(HEADER___RSYNC_RSYNC), &rsync);
    offer_ids(offer->ids, &header, &arena);
    header.snapshots = arena_alloc(&arena, (offer->count + 1) * sizeof(void *));
    header.snapshot_names = arena_alloc(&arena, (offer->count + 1) * sizeof *header.snapshot_names);
    for (size_t i = 0; i < offer->count; i++) {
        header.snapshots[header.n_snapshots++] = offer_snapshot(offer->snapshots[i], &arena);
        header.snapshot_names[header.n_snapshot_names++] = offer->snapshots[i]->name;
    }
    return send_message(control, &header.base, err);
}

/* ---- from the other server ---- */

static char *text_of(char *text)
{
    return text != NULL ? text : ""; /* not set */
}

static void read_settings(Setting *const *from, size_t count, Covey__V1__Device *out, struct arena *arena)
{
    out->options = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        Covey__V1__Device__OptionsEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__v1__device__options_entry__init(entry);
        entry->key = text_of(from[i]->key);
        entry->value = text_of(from[i]->value);
        out->options[out->n_options++] = entry;
    }
}

static Covey__V1__InstanceSnapshot *read_was(const SnapshotOffer *from, struct arena *arena)
{
    Covey__V1__InstanceSnapshot *out = arena_alloc(arena, sizeof *out);
    covey__v1__instance_snapshot__init(out);
    out->architecture = (char *)architecture_name(from->architecture);
    out->ephemeral = from->ephemeral;
    out->profiles = from->profiles;
    out->n_profiles = from->n_profiles;
    out->config = arena_alloc(arena, (from->n_config + 1) * sizeof(void *));
    for (size_t i = 0; i < from->n_config; i++) {
        Covey__V1__InstanceSnapshot__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__v1__instance_snapshot__config_entry__init(entry);
        entry->key = (char *)key_from_incus(text_of(from->config[i]->key));
        entry->value = text_of(from->config[i]->value);
        out->config[out->n_config++] = entry;
    }
    out->devices = arena_alloc(arena, (from->n_devices + 1) * sizeof(void *));
    for (size_t i = 0; i < from->n_devices; i++) {
        Covey__V1__InstanceSnapshot__DevicesEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__v1__instance_snapshot__devices_entry__init(entry);
        entry->key = text_of(from->devices[i]->name);
        entry->value = arena_alloc(arena, sizeof *entry->value);
        covey__v1__device__init(entry->value);
        read_settings(from->devices[i]->options, from->devices[i]->n_options, entry->value, arena);
        out->devices[out->n_devices++] = entry;
    }
    return out;
}

static int64_t nanoseconds(int64_t seconds)
{
    return seconds > 0 && seconds < INT64_MAX / SECOND_NS ? seconds * SECOND_NS : 0; /* before 1970: never */
}

static void read_ids(const Header *header, struct migration_offer *out)
{
    out->ids = json_array();
    for (size_t i = 0; i < header->n_ids; i++) {
        const Covey__Internal__V1__Lxd__IdRange *range = header->ids[i];
        json_array_append_new(out->ids, json_pack("{s:b, s:b, s:i, s:i, s:i}", "Isuid", (int)range->users, "Isgid",
                                                  (int)range->groups, "Hostid", (int)range->host, "Nsid",
                                                  (int)range->inside, "Maprange", (int)range->size));
    }
}

int migration_offer_receive(struct migration_stream *control, struct arena *arena, struct migration_offer *out,
                            struct error *err)
{
    *out = (struct migration_offer){0};
    const Header *header =
        (const Header *)receive_message(control, &covey__internal__v1__lxd__header__descriptor, arena, err);
    if (header == NULL) {
        return (int)err->code;
    }
    if (header->_form_case == LXD(HEADER___FORM__NOT_SET) || header->n_snapshots > SNAPSHOTS_MAX ||
        header->n_snapshots != header->n_snapshot_names) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The other server's offer is invalid");
    }
    out->refresh = header->refresh;
    out->index = header->index >= INDEX_VERSION;
    out->disk = header->form == FORM_DISK;
    out->extents = header->extents;
    out->size = header->size;
    out->identity = text_of(header->identity);
    out->carried_list = text_of(header->carried_list);
    out->chooses_carried = header->chooses_carried;
    out->wanted_carried = header->wanted_carried;
    out->wanted_carried_count = header->n_wanted_carried;
    out->xattrs = header->rsync == NULL || header->rsync->xattrs;
    out->compress = header->rsync != NULL && header->rsync->compress;
    out->no_delete = header->rsync != NULL && !header->rsync->delete_;
    out->fixed = header->rsync != NULL && !header->rsync->bidirectional;
    out->links = header->rsync != NULL && header->rsync->links;
    out->unprivileged = header->rsync != NULL && header->rsync->unprivileged;
    out->checksums = header->rsync != NULL && header->rsync->checksums;
    out->snapshots = arena_alloc(arena, (header->n_snapshots + 1) * sizeof(void *));
    for (size_t i = 0; i < header->n_snapshots; i++) {
        const SnapshotOffer *snapshot = header->snapshots[i];
        Snapshot *one = arena_alloc(arena, sizeof *one);
        covey__internal__v1__migration_snapshot__init(one);
        one->name = text_of(snapshot->name);
        one->created_at = snapshot->created_ns > 0 ? snapshot->created_ns : nanoseconds(snapshot->created_at);
        one->expires_at = nanoseconds(snapshot->expires_at);
        one->was = read_was(snapshot, arena);
        out->snapshots[out->count++] = one;
    }
    read_ids(header, out);
    return STATUS_OK;
}

/* ---- the outcome ---- */

int migration_outcome_send(struct migration_stream *control, const struct error *why, struct error *err)
{
    Covey__Internal__V1__Lxd__Outcome outcome = LXD(OUTCOME__INIT);
    PRESENT(&outcome, success, LXD(OUTCOME___SUCCESS_SUCCESS), why == NULL);
    PRESENT(&outcome, message, LXD(OUTCOME___MESSAGE_MESSAGE), (char *)(uintptr_t)(why != NULL ? why->text : ""));
    return send_message(control, &outcome.base, err);
}

int migration_outcome_receive(struct migration_stream *control, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const Covey__Internal__V1__Lxd__Outcome *outcome = (const Covey__Internal__V1__Lxd__Outcome *)receive_message(
        control, &covey__internal__v1__lxd__outcome__descriptor, &arena, err);
    int status = outcome != NULL ? STATUS_OK : (int)err->code;
    if (outcome != NULL && !outcome->success) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The other server reported: %s", text_of(outcome->message));
    }
    arena_clear(&arena);
    return status;
}
