/* See firewall.h. */
#include "firewall.h"

/* Consumes the request. `target` is "" for this host's own daemon. */
static const char *inspect(struct form *form, const char *target, json_t *request)
{
    const struct covey_options options = {.timeout_ms = FORM_ANSWER_MS / 2};
    json_t *reply = NULL;
    json_object_set_new(request, "target", json_string(target));
    if (client_call_options(form->daemon, "covey.internal.v1.FirewallAgent/InspectFirewall", request, &reply, NULL,
                            &options, ERROR_IGNORED) != STATUS_OK) {
        return "";
    }
    const char *cause = json_text(reply, "cause");
    const char *text = *cause != '\0' ? arena_printf(&form->arena, "%s %s", cause, json_text(reply, "fix")) : "";
    json_decref(reply);
    return text;
}

void form_firewall_warn(const char *host, const char *text)
{
    if (!str_empty(text)) {
        fflush(stdout);
        fprintf(stderr, "Warning: %s: %s\n", host, text);
    }
}

void form_firewall_warn_of_session(struct form *form)
{
    union ip_address own;
    const bool is_known =
        form->member_address != NULL ? ip_parse(form->member_address, 0, &own) : own_address_default(&own);
    json_t *request = json_pack("{s:s, s:i}", "address", is_known ? ip_text(&own, 0, &form->arena) : "",
                                "discovery_port", form->first_address == NULL ? FORM_PORT : 0);
    if (is_known && form->first_address == NULL) { /* hosts that use discovery are in this host's subnet */
        json_object_set_new(request, "peers", json_pack("[O]", json_object_get(request, "address")));
    }
    union ip_address session;
    if (!form->joining) {
        const bool is_given = form->first_address != NULL && ip_parse(form->first_address, FORM_PORT, &session);
        json_object_set_new(request, "session_port", json_integer(is_given ? ip_port(&session) : FORM_PORT));
    }
    form_firewall_warn(form->name, inspect(form, "", request));
}

static struct firewall_report inspect_needs(struct form *form, const FormProbe *probe, const char *target,
                                            const char *address, bool has_peers)
{
    struct firewall_report report = {"", ""};
    union ip_address ip;
    if (has_peers && ip_parse(address, FORM_MEMBER_PORT, &ip)) {
        const char *own = ip_text(&ip, 0, &form->arena);
        json_t *peers = json_array();
        bool has_tunnel = false; /* a member's tunnel may have another address; its probe covers that */
        for (size_t i = 0; i < probe->n_addresses; i++) {
            if (str_eq(probe->addresses[i], own)) {
                has_tunnel = true;
            } else {
                json_array_append_new(peers, json_string(probe->addresses[i]));
            }
        }
        if (!has_tunnel) {
            json_array_clear(peers);
        }
        report.ports =
            inspect(form, target,
                    json_pack("{s:s, s:o, s:i, s:i, s:b, s:b}", "address", own, "peers", peers, "member_port",
                              (int)ip_port(&ip), "tunnel_port", has_tunnel ? (int)probe->port : 0, "encrypted",
                              probe->encrypted, "ceph",
                              *target == '\0' && json_array_size(form->ceph_disks) > 0 && form->ceph_network == NULL));
    }
    if (!str_empty(probe->bridge)) {
        report.bridge = inspect(form, target, json_pack("{s:s}", "bridge", probe->bridge));
    }
    return report;
}

struct firewall_report form_firewall_inspect_joining_host(struct form *form, const FormProbe *request)
{
    return inspect_needs(form, request, "", form->member_address, true);
}

void form_firewall_inspect_members(struct form *form, const FormProbe *request, struct plan *plan)
{
    const char *member = NULL;
    json_t *address = NULL;
    json_t *members = json_pack("{s:s}", form->name, form->member_address);
    /* Of the other members, only those at the tunnel's ends are known to be online. */
    json_object_foreach(plan->members, member, address)
    {
        if (plan->host_count > 1 && json_object_get(plan->tunnel_ends, member) != NULL) {
            json_object_set(members, member, address);
        }
    }
    json_object_foreach(members, member, address)
    {
        const struct firewall_report report = inspect_needs(form, request, str_eq(member, form->name) ? "" : member,
                                                            json_string_value(address), plan->host_count > 1);
        form_firewall_warn(member, report.bridge);
        if (*report.ports != '\0') {
            plan_add_problem(plan, member, "%s", report.ports);
        }
    }
    json_decref(members);
}
