/* Asks the members about their hosts; see site.h. */
#include "site.h"

#include "host_power.h"
#include "server/cluster/members.h"

#include <stdlib.h>
#include <string.h>

int site__call(uint64_t member, const char *method, const ProtobufCMessage *request, ProtobufCMessage **response,
               struct arena *arena, struct error *err)
{
    ProtobufCMessage *unused = NULL;
    struct rpc_channel *channel = member_channel(the_daemon, member, err);
    if (channel == NULL) {
        return (int)err->code;
    }
    const int status = rpc_unary(channel, SITE_HOSTS, method, request, response != NULL ? response : &unused, arena,
                                 &(struct rpc_options){.timeout_ms = SITE_CALL_MS}, err);
    rpc_channel_unref(channel);
    return status;
}

int site__inspect(uint64_t member, HostPower **out, struct arena *arena, struct error *err)
{
    static const Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    ProtobufCMessage *answer = NULL;
    if (member == daemon_id(the_daemon)) {
        *out = host_power_describe(arena);
        return STATUS_OK;
    }
    const int status = site__call(member, "InspectHost", &request.base, &answer, arena, err);
    *out = status == STATUS_OK ? (HostPower *)answer : NULL;
    return status;
}

struct host_survey {
    struct site_hosts hosts;
    struct arena *answers; /* one for each host */
};

static void inspect_one(void *ud, size_t index, struct arena *unused)
{
    const struct host_survey *survey = ud;
    struct site_host *host = &survey->hosts.items[index];
    struct error why = ERROR_INIT;
    arena_init(&survey->answers[index]);
    site__inspect(host->member, &host->power, &survey->answers[index], &why);
    if (host->power == NULL) {
        log_info("site.inspect", "member=%s error=\"%s\"", host->name, why.text);
        error_because(&host->problem, CAUSE_MEMBER_OFFLINE, STATUS_FAILED_PRECONDITION, "The member does not answer");
    } else if (!str_empty(host->power->refusal)) {
        error_set(&host->problem, STATUS_FAILED_PRECONDITION, "%s", host->power->refusal);
    }
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(((const struct site_host *)a)->name, ((const struct site_host *)b)->name);
}

static struct site_hosts list_members(struct arena *arena)
{
    const struct view *view = view_get();
    struct site_hosts hosts = {.items = arena_alloc(arena, (view->message->n_members + 1) * sizeof *hosts.items)};
    bool has_self = false;
    for (size_t i = 0; daemon_clustered(the_daemon) && i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state != MEMBER_PENDING) {
            has_self = has_self || member->id == daemon_id(the_daemon);
            hosts.items[hosts.count++] = (struct site_host){.member = member->id,
                                                            .name = arena_strdup(arena, member->name),
                                                            .evacuated = member->state == MEMBER_EVACUATED};
        }
    }
    view_unref(view);
    if (!has_self) {
        hosts.items[hosts.count++] = (struct site_host){.member = daemon_id(the_daemon), .name = the_daemon->hostname};
    }
    qsort(hosts.items, hosts.count, sizeof *hosts.items, compare_names);
    return hosts;
}

struct site_hosts site__survey(struct arena *arena)
{
    struct host_survey survey = {.hosts = list_members(arena)};
    survey.answers = arena_alloc(arena, survey.hosts.count * sizeof *survey.answers);
    members_each(survey.hosts.count, inspect_one, &survey);
    for (size_t i = 0; i < survey.hosts.count; i++) {
        struct site_host *host = &survey.hosts.items[i];
        if (host->power != NULL) {
            host->power = (HostPower *)codec_copy(&host->power->base, arena);
        }
        arena_clear(&survey.answers[i]);
    }
    return survey.hosts;
}

HostList *site__list(const struct site_hosts *hosts, int64_t timeout_s, struct arena *arena)
{
    HostList *list = arena_alloc(arena, sizeof *list);
    covey__internal__v1__host_list__init(list);
    list->timeout_s = timeout_s;
    list->hosts = arena_alloc(arena, (hosts->count + 1) * sizeof(void *));
    for (size_t i = 0; i < hosts->count; i++) {
        const struct site_host *host = &hosts->items[i];
        if (host->problem.code == STATUS_OK) {
            HostBoot *entry = arena_alloc(arena, sizeof *entry);
            covey__internal__v1__host_boot__init(entry);
            entry->member = host->member;
            entry->boot = host->power->boot;
            entry->name = host->name;
            list->hosts[list->n_hosts++] = entry;
        }
    }
    return list;
}
