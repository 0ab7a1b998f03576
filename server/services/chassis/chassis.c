/* See chassis.h. */
#include "chassis.h"

#include "covey/internal/v1/ovn.call.h"
#include "server/cluster/members.h"
#include "server/model/network_rules.h"
#include "server/model/networks/ovn_names.h"
#include "server/services/config/watch.h"

#include <stdlib.h>
#include <string.h>

enum {
    OVN_DEFAULT_MTU = 1442, /* fits through Geneve over IPv4 on Ethernet */
    CALL_MS_MAX = 2 * 60 * 1000,
    ACL_LOG_BYTES_MAX = 256 << 20, /* of all members together; about two million packets */
};

static int send_naming_member(const struct agent_route *route, const char *service, const char *method,
                              const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = route->timeout_ms};
    const uint64_t member = route->member;
    struct error failure = ERROR_INIT;
    if (member_call(the_daemon, member, service, method, request, response, route->arena, options, &failure) ==
        STATUS_OK) {
        return STATUS_OK;
    }
    *err = failure;
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *named = view_member_by_id(view, member);
    if (named != NULL && view->message->n_members > 1) {
        error_prefix(err, "Cluster member \"%s\"", named->name);
    }
    view_unref(view);
    return (int)err->code;
}

static struct agent_route to_chassis(uint64_t member, struct arena *arena)
{
    return (struct agent_route){
        .send = send_naming_member, .member = member, .arena = arena, .timeout_ms = CALL_MS_MAX};
}

/* The UUID in OVN's names. It is "" until the schema step of OVN networks has been applied. */
static int read_cluster_uuid(struct sql *sql, struct arena *arena, const char **out, struct error *err)
{
    *out = "";
    struct sql_stmt *s = sql_query(sql, "SELECT uuid FROM ovn_identity", "");
    if (sql_next(s)) {
        *out = arena_strdup(arena, sql_text(s, 0));
    }
    return sql_done(s, err);
}

/* ---- one member ---- */

int chassis_describe_nic(struct sql *sql, const char *device, int64_t network, const char *mtu, struct arena *arena,
                         Covey__Internal__V1__OvnNic **out, struct error *err)
{
    const char *uuid = NULL;
    Covey__Internal__V1__OvnNic *nic = *out = arena_alloc(arena, sizeof *nic);
    covey__internal__v1__ovn_nic__init(nic);
    if (read_cluster_uuid(sql, arena, &uuid, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (parse_i64(mtu, NETWORK_MTU_MIN, NETWORK_MTU_MAX, &nic->mtu) != 0) {
        nic->mtu = OVN_DEFAULT_MTU;
    }
    nic->device = arena_strdup(arena, device);
    nic->network_prefix = arena_alloc(arena, OVN_NAME_BYTES);
    ovn_network_prefix(uuid, network, nic->network_prefix);
    nic->integration_bridge = (char *)config_effective("network.ovn.integration_bridge", arena);
    return STATUS_OK;
}

static int get_chassis(uint64_t member, struct arena *arena, const Covey__Internal__V1__OvnChassis **out,
                       struct error *err)
{
    Covey__Internal__V1__GetChassisRequest request = COVEY__INTERNAL__V1__GET_CHASSIS_REQUEST__INIT;
    Covey__Internal__V1__OvnChassis *response = NULL;
    request.integration_bridge = (char *)config_effective("network.ovn.integration_bridge", arena);
    const int status = ovn_agent_get_chassis(to_chassis(member, arena), &request, &response, err);
    *out = status == STATUS_OK ? response : NULL;
    return status;
}

struct uplink_list {
    struct arena *arena;
    int64_t has_networks; /* They may all be without an uplink. */
    Covey__Internal__V1__SetUplinksRequest request;
};

static int read_uplinks(struct sql *sql, void *ud, struct error *err)
{
    struct uplink_list *list = ud;
    Covey__Internal__V1__SetUplinksRequest *request = &list->request;
    const char *uuid = NULL;
    if (read_cluster_uuid(sql, list->arena, &uuid, err) != STATUS_OK ||
        sql_get_int(sql, &list->has_networks, err, "SELECT EXISTS (SELECT 1 FROM networks WHERE type = ?1)", "i",
                    (int64_t)NETWORK_OVN) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT DISTINCT uplinks.id, uplinks.name FROM networks "
                                   "JOIN networks_config ON network_id = networks.id AND key = 'network' "
                                   "JOIN networks AS uplinks ON uplinks.name = value AND uplinks.project_id = "
                                   "(SELECT id FROM projects WHERE name = 'default') "
                                   "WHERE networks.type = ?1 AND uplinks.type <> ?1 ORDER BY uplinks.id",
                                   "i", (int64_t)NETWORK_OVN);
    request->uplinks = NULL;
    request->n_uplinks = 0;
    while (sql_next(s)) {
        Covey__Internal__V1__OvnUplink *uplink = arena_alloc(list->arena, sizeof *uplink);
        covey__internal__v1__ovn_uplink__init(uplink);
        uplink->network = arena_strdup(list->arena, sql_text(s, 1));
        uplink->provider = arena_alloc(list->arena, OVN_NAME_BYTES);
        ovn_uplink_name(uuid, sql_int(s, 0), uplink->provider);
        request->uplinks = arena_grow(list->arena, request->uplinks, request->n_uplinks, sizeof(void *));
        request->uplinks[request->n_uplinks++] = uplink;
    }
    return sql_done(s, err);
}

int chassis_connect(uint64_t member, struct arena *arena, const Covey__Internal__V1__OvnChassis **out,
                    struct error *err)
{
    struct uplink_list list = {.arena = arena, .request = COVEY__INTERNAL__V1__SET_UPLINKS_REQUEST__INIT};
    *out = NULL;
    list.request.integration_bridge = (char *)config_effective("network.ovn.integration_bridge", arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_uplinks, &list, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = ovn_agent_set_uplinks(to_chassis(member, arena), &list.request, NULL, err);
    if ((status == STATUS_FAILED_PRECONDITION || status == STATUS_NOT_FOUND) && list.request.n_uplinks > 0) {
        get_chassis(member, arena, out, ERROR_IGNORED); /* It may have connected the other uplinks. */
    }
    if (status != STATUS_OK || list.has_networks == 0) {
        return status;
    }
    return get_chassis(member, arena, out, err);
}

/* ---- all online members ---- */

struct survey {
    uint64_t *members;
    struct error *failures; /* one for each member */
    size_t count;
    const char *log_prefix;
    pthread_mutex_t lock; /* protects the rest */
    int64_t mtu;
    struct buf log; /* entries, each with its NUL */
    size_t log_entries;
};

/* Call free_survey() afterwards. */
static void run_survey(struct survey *survey, void (*ask)(void *ud, size_t index, struct arena *arena))
{
    const struct view *view = view_get();
    survey->members = xcalloc(view->message->n_members + 1, sizeof *survey->members);
    survey->failures = xcalloc(view->message->n_members + 1, sizeof *survey->failures);
    survey->members[survey->count++] = daemon_id(the_daemon);
    for (size_t i = 0; i < view->message->n_members; i++) {
        const uint64_t member = view->message->members[i]->id;
        if (member != survey->members[0] && member_online(the_daemon, member)) {
            survey->members[survey->count++] = member;
        }
    }
    view_unref(view);
    members_each(survey->count, ask, survey);
}

static void free_survey(struct survey *survey)
{
    free(survey->members);
    free(survey->failures);
    buf_free(&survey->log);
}

static void ask_mtu(void *ud, size_t index, struct arena *arena)
{
    struct survey *survey = ud;
    const Covey__Internal__V1__OvnChassis *chassis = NULL;
    if (get_chassis(survey->members[index], arena, &chassis, &survey->failures[index]) == STATUS_OK) {
        pthread_mutex_lock(&survey->lock);
        survey->mtu = chassis->network_mtu < survey->mtu ? chassis->network_mtu : survey->mtu;
        pthread_mutex_unlock(&survey->lock);
    }
}

int chassis_network_mtu(int64_t *out, struct error *err)
{
    struct survey survey = {.lock = PTHREAD_MUTEX_INITIALIZER, .mtu = INT64_MAX};
    int status = STATUS_OK;
    run_survey(&survey, ask_mtu);
    *out = survey.mtu;
    if (survey.mtu == INT64_MAX) {
        *err = survey.failures[0];
        err->code = err->code == STATUS_NOT_FOUND ? STATUS_FAILED_PRECONDITION : err->code;
        status = survey.count > 1 ? error_prefix(err, "No member can carry OVN networks") : (int)err->code;
    }
    free_survey(&survey);
    return status;
}

/* ---- the log of an ACL ---- */

static int keep_page(struct survey *survey, const Covey__Internal__V1__AclLogPage *page, struct error *err)
{
    pthread_mutex_lock(&survey->lock);
    for (size_t i = 0; i < page->n_entries; i++) {
        buf_add(&survey->log, page->entries[i], strlen(page->entries[i]) + 1);
    }
    survey->log_entries += page->n_entries;
    const bool full = survey->log.len > ACL_LOG_BYTES_MAX;
    pthread_mutex_unlock(&survey->lock);
    if (full) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED,
                         "The ACL's log is larger than %d MiB: rotate ovn-controller.log on the members",
                         ACL_LOG_BYTES_MAX >> 20);
    }
    return STATUS_OK;
}

static void ask_log(void *ud, size_t index, struct arena *arena)
{
    struct survey *survey = ud;
    struct error *err = &survey->failures[index];
    Covey__Internal__V1__ReadAclLogRequest request = COVEY__INTERNAL__V1__READ_ACL_LOG_REQUEST__INIT;
    request.prefix = (char *)survey->log_prefix;
    do {
        Covey__Internal__V1__AclLogPage *page = NULL;
        arena_clear(arena);
        if (ovn_agent_read_acl_log(to_chassis(survey->members[index], arena), &request, &page, err) != STATUS_OK) {
            return;
        }
        if (keep_page(survey, page, err) != STATUS_OK) {
            return;
        }
        request.offset = page->next_offset;
    } while (request.offset != 0);
}

static int compare_entries(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/* Each entry starts with its time. */
static void append_sorted(const struct survey *survey, struct buf *out)
{
    const char **entries = xcalloc(survey->log_entries + 1, sizeof *entries);
    const char *at = survey->log.data;
    for (size_t i = 0; i < survey->log_entries; i++) {
        entries[i] = at;
        at += strlen(at) + 1;
    }
    qsort((void *)entries, survey->log_entries, sizeof *entries, compare_entries);
    for (size_t i = 0; i < survey->log_entries; i++) {
        buf_printf(out, "%s\n", entries[i]);
    }
    free((void *)entries);
}

/* A member without a log has no entries. */
static int check_logs_read(const struct survey *survey, struct error *err)
{
    bool any_log = false;
    for (size_t i = 0; i < survey->count; i++) {
        const enum status code = survey->failures[i].code;
        if (code != STATUS_OK && code != STATUS_NOT_FOUND) {
            *err = survey->failures[i];
            return (int)code;
        }
        any_log = any_log || code == STATUS_OK;
    }
    if (!any_log) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Only OVN networks keep ACL logs, and no member has an ovn-controller.log");
    }
    return STATUS_OK;
}

struct log_name {
    int64_t acl;
    char prefix[OVN_NAME_BYTES];
};

static int read_log_name(struct sql *sql, void *ud, struct error *err)
{
    struct log_name *name = ud;
    struct arena arena;
    const char *uuid = NULL;
    arena_init(&arena);
    const int status = read_cluster_uuid(sql, &arena, &uuid, err);
    ovn_acl_log_prefix(uuid, name->acl, name->prefix);
    arena_clear(&arena);
    return status;
}

int chassis_read_acl_log(int64_t acl, struct buf *out, struct error *err)
{
    struct log_name name = {.acl = acl};
    struct survey survey = {.lock = PTHREAD_MUTEX_INITIALIZER, .log_prefix = name.prefix};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_log_name, &name, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    run_survey(&survey, ask_log);
    const int status = check_logs_read(&survey, err);
    if (status == STATUS_OK) {
        append_sorted(&survey, out);
    }
    free_survey(&survey);
    return status;
}
