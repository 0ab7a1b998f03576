/* See error_details.h. Reasons are part of the API: never rename one. */
#include "error_details.h"

#include "../core/cleanup.h"
#include "codec.h"
#include "google/rpc/error_details.pb-c.h"
#include "proto/core/time_units.h"
#include "refusal.h"
#include <stdcountof.h>

#define ERROR_DOMAIN "covey"
#define TYPE_PREFIX "type.googleapis.com/"

enum {
    DETAILS_MAX = 4,
    MS_PER_S = 1000,
    RETRY_NEVER = 0,
    RETRY_AT_ONCE_MS = 100,
    RETRY_SOON_MS = 1000,       /* about as long as an election */
    RETRY_LATER_MS = 10 * 1000, /* a member must start again */
};

struct reason {
    const char *name;
    uint32_t retry_ms;
};

/* Causes without a row are private to the programs. */
static const struct reason reasons[] = {
    [CAUSE_STRANGER] = {"CLIENT_NOT_TRUSTED", RETRY_NEVER},
    [CAUSE_TOKEN] = {"TOKEN_INVALID", RETRY_NEVER},
    [CAUSE_NO_LEADER] = {"NO_LEADER", RETRY_SOON_MS},
    [CAUSE_BUSY] = {"RESOURCE_BUSY", RETRY_SOON_MS},
    [CAUSE_IN_PROGRESS] = {"RESOURCE_BUSY", RETRY_SOON_MS},
    [CAUSE_ETAG] = {"ETAG_MISMATCH", RETRY_NEVER},
    [CAUSE_CONFLICT] = {"CONCURRENT_CHANGE", RETRY_AT_ONCE_MS},
    [CAUSE_OVERLOADED] = {"SERVER_OVERLOADED", RETRY_SOON_MS},
    [CAUSE_MEMBER_OFFLINE] = {"MEMBER_OFFLINE", RETRY_LATER_MS},
    [CAUSE_MEMBER_EVACUATED] = {"MEMBER_EVACUATED", RETRY_NEVER},
    [CAUSE_UPGRADE_PENDING] = {"UPGRADE_PENDING", RETRY_NEVER},
    [CAUSE_NOT_CLUSTERED] = {"NOT_CLUSTERED", RETRY_NEVER},
    [CAUSE_RUNNING] = {"INSTANCE_RUNNING", RETRY_NEVER},
    [CAUSE_NOT_RUNNING] = {"INSTANCE_NOT_RUNNING", RETRY_NEVER},
    [CAUSE_IN_USE] = {"RESOURCE_IN_USE", RETRY_NEVER},
    [CAUSE_PROTECTED] = {"INSTANCE_PROTECTED", RETRY_NEVER},
    [CAUSE_PROJECT_LIMIT] = {"PROJECT_LIMIT_REACHED", RETRY_NEVER},
    [CAUSE_RESTRICTED] = {"PROJECT_RESTRICTED", RETRY_NEVER},
    [CAUSE_NO_SPACE] = {"NO_DISK_SPACE", RETRY_NEVER},
    [CAUSE_NO_PLACEMENT] = {"NO_SUITABLE_MEMBER", RETRY_NEVER},
    [CAUSE_NO_ROOT_DISK] = {"NO_ROOT_DISK", RETRY_NEVER},
    [CAUSE_UNKNOWN_KEY] = {"UNKNOWN_KEY", RETRY_NEVER},
    [CAUSE_EXPIRED] = {"POSITION_EXPIRED", RETRY_NEVER},
    [CAUSE_NO_PROJECT] = {"PROJECT_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_INSTANCE] = {"INSTANCE_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_IMAGE] = {"IMAGE_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_PROFILE] = {"PROFILE_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_POOL] = {"POOL_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_NETWORK] = {"NETWORK_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_VOLUME] = {"VOLUME_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_SNAPSHOT] = {"SNAPSHOT_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_MEMBER] = {"MEMBER_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_OPERATION] = {"OPERATION_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_BACKUP] = {"BACKUP_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_BACKUP_TARGET] = {"BACKUP_TARGET_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_ACL] = {"ACL_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_FORWARD] = {"FORWARD_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_LOAD_BALANCER] = {"LOAD_BALANCER_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_PEER] = {"PEER_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_ZONE] = {"ZONE_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_RECORD] = {"RECORD_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_CLUSTER_GROUP] = {"CLUSTER_GROUP_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_CERTIFICATE] = {"CERTIFICATE_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_IDENTITY] = {"IDENTITY_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_AUTH_GROUP] = {"AUTH_GROUP_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_PROVIDER_GROUP] = {"PROVIDER_GROUP_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_LOGIN] = {"LOGIN_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_WARNING] = {"WARNING_NOT_FOUND", RETRY_NEVER},
    [CAUSE_NO_ALERT_RECEIVER] = {"ALERT_RECEIVER_NOT_FOUND", RETRY_NEVER},
    [CAUSE_EXISTS] = {"ALREADY_EXISTS", RETRY_NEVER},
};

static struct reason find_reason(const struct error *err)
{
    /* A newer member may send a cause that this one does not know. */
    if ((size_t)err->cause < countof(reasons) && reasons[err->cause].name != NULL) {
        return reasons[err->cause];
    }
    if (err->code == STATUS_UNAVAILABLE) {
        return err->not_leader ? reasons[CAUSE_NO_LEADER] : (struct reason){status_name(err->code), RETRY_SOON_MS};
    }
    return (struct reason){err->code == STATUS_UNKNOWN ? "OUTCOME_UNKNOWN" : status_name(err->code), RETRY_NEVER};
}

static void add_detail(Google__Rpc__Status *status, const ProtobufCMessage *detail, struct arena *arena)
{
    Google__Protobuf__Any *any = arena_alloc(arena, sizeof *any);
    google__protobuf__any__init(any);
    any->type_url = arena_printf(arena, TYPE_PREFIX "%s", detail->descriptor->name);
    any->value.data = arena_alloc(arena, protobuf_c_message_get_packed_size(detail) + 1);
    any->value.len = protobuf_c_message_pack(detail, any->value.data);
    covey_assert(status->n_details < DETAILS_MAX);
    status->details[status->n_details++] = any;
}

static void add_bad_request(Google__Rpc__Status *status, const struct error *err, struct arena *arena)
{
    Google__Rpc__BadRequest__FieldViolation violation = GOOGLE__RPC__BAD_REQUEST__FIELD_VIOLATION__INIT;
    violation.field = (char *)err->field;
    violation.description = (char *)err->text;
    Google__Rpc__BadRequest__FieldViolation *violations[] = {&violation};
    Google__Rpc__BadRequest bad_request = GOOGLE__RPC__BAD_REQUEST__INIT;
    bad_request.field_violations = violations;
    bad_request.n_field_violations = 1;
    add_detail(status, &bad_request.base, arena);
}

static void add_retry_info(Google__Rpc__Status *status, uint32_t retry_ms, struct arena *arena)
{
    Google__Protobuf__Duration delay = GOOGLE__PROTOBUF__DURATION__INIT;
    delay.seconds = retry_ms / MS_PER_S;
    delay.nanos = (int32_t)(retry_ms % MS_PER_S) * NS_PER_MS;
    Google__Rpc__RetryInfo info = GOOGLE__RPC__RETRY_INFO__INIT;
    info.retry_delay = &delay;
    add_detail(status, &info.base, arena);
}

Google__Rpc__Status *error_details_make(const struct error *err, struct arena *arena)
{
    Google__Rpc__Status *status = arena_alloc(arena, sizeof *status);
    google__rpc__status__init(status);
    status->code = (int32_t)err->code;
    status->message = arena_strdup(arena, err->text);
    status->details = arena_alloc(arena, DETAILS_MAX * sizeof(Google__Protobuf__Any *));

    const struct reason reason = find_reason(err);
    Google__Rpc__ErrorInfo info = GOOGLE__RPC__ERROR_INFO__INIT;
    info.reason = (char *)reason.name;
    info.domain = ERROR_DOMAIN;
    add_detail(status, &info.base, arena);
    if (err->field[0] != '\0') {
        add_bad_request(status, err, arena);
    }
    const uint32_t retry_ms = err->retry_ms != 0 ? err->retry_ms : reason.retry_ms;
    if (retry_ms != RETRY_NEVER) {
        add_retry_info(status, retry_ms, arena);
    }
    const Covey__V1__Refusal *refusal = refusal_of_error(err, arena);
    if (refusal != NULL) {
        add_detail(status, &refusal->base, arena);
    }
    return status;
}

static void *find_detail(const Google__Rpc__Status *status, const ProtobufCMessageDescriptor *type, struct arena *arena)
{
    const char *url = arena_printf(arena, TYPE_PREFIX "%s", type->name);
    for (size_t i = 0; i < status->n_details; i++) {
        const Google__Protobuf__Any *any = status->details[i];
        if (str_eq(any->type_url, url)) {
            return codec_unpack(type, any->value.data, any->value.len, arena, ERROR_IGNORED);
        }
    }
    return NULL;
}

Covey__V1__Refusal *error_details_refusal(const Google__Rpc__Status *status, struct arena *arena)
{
    return find_detail(status, &covey__v1__refusal__descriptor, arena);
}

static enum error_cause find_cause(const char *reason)
{
    for (size_t i = 0; i < countof(reasons); i++) {
        if (reasons[i].name != NULL && str_eq(reasons[i].name, reason)) {
            return (enum error_cause)i;
        }
    }
    return CAUSE_NONE;
}

int error_details_read(const Google__Rpc__Status *status, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const Google__Rpc__ErrorInfo *info = find_detail(status, &google__rpc__error_info__descriptor, &arena);
    const Google__Rpc__BadRequest *bad = find_detail(status, &google__rpc__bad_request__descriptor, &arena);
    const Google__Rpc__RetryInfo *retry = find_detail(status, &google__rpc__retry_info__descriptor, &arena);
    const enum error_cause cause = info != NULL ? find_cause(info->reason) : CAUSE_NONE;
    const int code = error_because(err, cause, (enum status)status->code, "%s", status->message);
    if (bad != NULL && bad->n_field_violations > 0) {
        error_field(err, "%s", bad->field_violations[0]->field);
    }
    if (retry != NULL && retry->retry_delay != NULL) {
        err->retry_ms = (uint32_t)(retry->retry_delay->seconds * MS_PER_S + retry->retry_delay->nanos / NS_PER_MS);
    }
    const Covey__V1__Refusal *refusal = error_details_refusal(status, &arena);
    if (refusal != NULL) {
        refusal_restore(err, refusal);
    }
    return code;
}
