/* Asks the daemons to probe the tunnel; see probe.h. */
#include "probe.h"

#include "addresses.h"
#include <string.h>

void probe_prepare(const struct plan *plan, struct arena *arena, FormProbe *request)
{
    const char *member;
    json_t *address;
    covey__internal__v1__formation_probe__init(request);
    request->bridge = (char *)(plan->overlay ? plan->network : "");
    request->encrypted = plan->overlay && plan->encrypted;
    if (plan->tunnel_port == 0 || (plan->host_count == 1 && !plan->create_network))
        return;
    request->tests_udp = plan->create_network || !plan->encrypted;
    request->tests_esp = plan->encrypted || plan->may_encrypt;
    request->port = plan->tunnel_port;
    request->mtu = plan_mtu(plan);
    request->nonce = arena_alloc(arena, FORM_NONCE_SIZE);
    random_hex(request->nonce, FORM_NONCE_SIZE / 2);
    request->addresses = arena_alloc(arena, (plan->host_count + json_object_size(plan->tunnel_ends)) * sizeof(char *));
    for (size_t i = 1; i < plan->host_count; i++) { /* the joining hosts come first */
        union ip_address ip;
        if (ip_parse(plan->hosts[i].facts->address, 0, &ip))
            request->addresses[request->n_addresses++] = ip_text(&ip, 0, arena);
    }
    request->joining_count = (uint32_t)request->n_addresses;
    json_object_foreach(plan->tunnel_ends, member, address)
    {
        request->addresses[request->n_addresses++] = arena_strdup(arena, json_string_value(address));
    }
}

/* One daemon's part. */
struct probe {
    struct covey_client *daemon;
    const FormProbe *request;
    const char *name, *target; /* the target is "" for this host's own daemon */
    const char *address;
    size_t peer_count; /* it exchanges datagrams with this many of the request's addresses */
    struct error udp, esp;
};

static void report_silent(const FormProbe *request, bool esp, const json_t *silent, struct error *result)
{
    struct buf list = {0};
    const json_t *address;
    size_t index;
    json_array_foreach(silent, index, address)
    {
        buf_printf(&list, "%s%s", list.len ? ", " : "", json_string_value(address));
    }
    if (list.len > 0 && esp)
        error_set(result, STATUS_FAILED_PRECONDITION, "no ESP packets (IP protocol 50) reach it from %s", list.data);
    else if (list.len > 0)
        error_set(result, STATUS_FAILED_PRECONDITION,
                  "packets of %u bytes do not reach its UDP port %u from %s; check the firewall and the MTU",
                  request->mtu, request->port, list.data);
    buf_free(&list);
}

static void exchange(const struct probe *probe, bool esp, struct error *result)
{
    const FormProbe *request = probe->request;
    json_t *peers = json_array(), *reply;
    for (size_t i = 0; i < probe->peer_count; i++) {
        if (!str_eq(request->addresses[i], probe->address))
            json_array_append_new(peers, json_string(request->addresses[i]));
    }
    json_t *call =
        json_pack("{s:s,s:s,s:i,s:i,s:s,s:o,s:b}", "target", probe->target, "address", probe->address, "port",
                  (int)request->port, "mtu", (int)request->mtu, "nonce", request->nonce, "peers", peers, "esp", esp);
    const struct covey_options options = {.timeout_ms = FORM_PROBE_MS};
    if (client_call_options(probe->daemon, "covey.internal.v1.OverlayAgent/ProbeTunnel", call, &reply, NULL, &options,
                            result)) {
        if (!esp)
            error_prefix(result, "cannot test the tunnel port");
        return;
    }
    report_silent(request, esp, json_object_get(reply, "silent_peers"), result);
    json_decref(reply);
}

/* Thread: any. */
static void *run_probe(void *ud)
{
    struct probe *probe = ud;
    if (probe->request->tests_udp && probe->request->n_addresses > 1)
        exchange(probe, false, &probe->udp);
    if (probe->request->tests_esp && probe->udp.code == STATUS_OK)
        exchange(probe, true, &probe->esp);
    return NULL;
}

int probe_joining_host(struct form *form, const FormProbe *request, const char **esp_fault, struct error *err)
{
    union ip_address own;
    *esp_fault = "";
    if (request->n_addresses == 0 || !ip_parse(form->member_address, 0, &own))
        return STATUS_OK;
    struct probe probe = {.daemon = form->daemon,
                          .request = request,
                          .target = "",
                          .address = ip_text(&own, 0, &form->arena),
                          .peer_count = request->n_addresses};
    run_probe(&probe);
    if (probe.esp.code != STATUS_OK)
        *esp_fault = arena_strdup(&form->arena, probe.esp.text);
    if (probe.udp.code == STATUS_OK)
        return STATUS_OK;
    *err = probe.udp;
    return (int)err->code;
}

void probe_members(struct form *form, const FormProbe *request, struct plan *plan)
{
    struct thread_group threads = THREAD_GROUP_INIT;
    struct probe *probes = arena_alloc(&form->arena, (json_object_size(plan->tunnel_ends) + 1) * sizeof *probes);
    size_t count = 0;
    const char *member;
    json_t *address;
    if (request->n_addresses == 0) {
        plan->esp_fault = "the hosts have no IP addresses to test it with";
        return;
    }
    json_object_foreach(plan->tunnel_ends, member, address)
    {
        struct probe *probe = &probes[count++];
        /* The members of an existing overlay need no test among themselves. */
        *probe = (struct probe){.daemon = form->daemon,
                                .request = request,
                                .name = member,
                                .target = str_eq(member, form->name) ? "" : member,
                                .address = json_string_value(address),
                                .peer_count = plan->create_network ? request->n_addresses : request->joining_count};
        const int failure = thread_group_start(&threads, "probe", 0, run_probe, probe);
        if (failure)
            error_errno(&probe->udp, failure, "cannot test the tunnel port");
    }
    thread_group_join(&threads, -1);
    for (size_t i = 0; i < count; i++) {
        if (probes[i].udp.code != STATUS_OK)
            plan_add_problem(plan, probes[i].name, "%s", probes[i].udp.text);
        if (probes[i].esp.code != STATUS_OK)
            plan_add_esp_fault(plan, probes[i].name, probes[i].esp.text, &form->arena);
    }
}
