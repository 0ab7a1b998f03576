/* See nic_reconnect.h. */
#include "nic_reconnect.h"

#include "device_parts.h"
#include "server/agent/network/host_links.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/nftables.h"
#include "server/agent/system/tools.h"

#include <string.h>

static bool has_left_bridge(const struct host_links *links, const json_t *nic)
{
    return str_eq(part_text(nic, "type"), "bridged") && host_links_is_up(links, part_text(nic, "parent"), NULL) &&
           host_links_is_detached(links, part_text(nic, "host_name"));
}

static bool has_lost_filter(const json_t *nic)
{
    size_t rules = 0;
    return strstr(part_text(nic, "up"), "table netdev") != NULL && tool__interface(part_text(nic, "host_name")) &&
           nft__count_rules((struct nft_table){"netdev", part_text(nic, "host_name")}, &rules, ERROR_IGNORED) ==
               STATUS_OK &&
           rules == 0;
}

static bool is_damaged(const struct host_links *links, const json_t *part)
{
    return parts__kind(part) == &nic_part && (has_left_bridge(links, part) || has_lost_filter(part));
}

static int reconnect(const struct part_owner *owner, const struct host_links *links, const json_t *nic,
                     struct error *err)
{
    bool done = false;
    if (has_left_bridge(links, nic) && TOOL(err, "ip", "link", "set", "dev", part_text(nic, "host_name"), "master",
                                            part_text(nic, "parent")) != STATUS_OK) {
        return (int)err->code;
    }
    return nic_part.change(owner, nic, nic, &done, err); /* sets the port's VLANs, filters and routes again */
}

static bool has_damaged_nic(struct host *host, const char *key, const struct host_links *links)
{
    json_t *parts = devices__recorded(host, key, "now");
    bool damaged = false;
    for (size_t i = 0; i < json_array_size(parts) && !damaged; i++) {
        damaged = is_damaged(links, json_array_get(parts, i));
    }
    json_decref(parts);
    return damaged;
}

static bool reconnect_container(struct host *host, const char *key, const struct host_links *links)
{
    struct part_owner owner = {.host = host, .key = key};
    struct host_job *job = NULL;
    bool complete = true;
    if (host_job_begin(host, (struct host_job_request){.key = key, .until_ms = HOST_JOB_NO_WAIT}, &job,
                       ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    const int state = instances__look_init(host, job->instance, &owner.pid);
    json_t *parts = state == INSTANCE_RUNNING || state == INSTANCE_FROZEN ? devices__recorded(host, key, "now") : NULL;
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *nic = json_array_get(parts, i);
        struct error err = ERROR_INIT;
        if (is_damaged(links, nic) && reconnect(&owner, links, nic, &err) != STATUS_OK) {
            log_warn("host.nics", "instance=%s device=%s text=\"%s\"", key, part_text(nic, "device"), err.text);
            complete = false;
        }
    }
    json_decref(parts);
    host_job_end(&job);
    hairpin__apply(host, key);
    return complete;
}

/* A busy container is left for the next call, so that a long operation does not hold up the repair of networks. */
bool nics__reconnect_all(struct host *host)
{
    struct host_links *links = host_links_read(ERROR_IGNORED);
    json_t *running = json_array();
    bool complete = links != NULL;
    registry__lock(host);
    for (const struct instance *one = instances__first(host); one != NULL && links != NULL; one = one->hh.next) {
        if (one->status == INSTANCE_RUNNING || one->status == INSTANCE_FROZEN) {
            json_array_append_new(running, json_string(one->key));
        }
    }
    registry__unlock(host);
    for (size_t i = 0; i < json_array_size(running); i++) {
        const char *key = json_string_value(json_array_get(running, i));
        if (has_damaged_nic(host, key, links)) {
            complete = reconnect_container(host, key, links) && complete;
        }
    }
    json_decref(running);
    host_links_free(links);
    return complete;
}
