/* The first host's run: gather the hosts, check all of them, ask once, set up this host, and let the others join.
 * Nothing changes on any host before the question is answered. Main thread. */
#include "form.h"

#include "availability.h"
#include "ceph.h"
#include "client/cli/commands/storage/ceph.h"
#include "client/cli/core/command.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/signals.h"
#include "firewall.h"
#include "inspect.h"
#include "lan.h"
#include "lobby.h"
#include "passphrase.h"
#include "probe.h"
#include "setup.h"
#include <stdlib.h>
#include <string.h>

#define RUN_AGAIN "Every host is still usable. " FORM_RUN_AGAIN

struct formation {
    struct form *form;
    struct lobby lobby;
    struct plan plan; /* hosts[i + 1] is lobby.guests[i] */
    struct availability availability;
};

static bool is_standalone(const struct formation *run)
{
    return json_object_size(run->plan.members) == 0;
}

/* Prints the plan's problems and returns the error that all hosts report, or STATUS_OK if there is none. */
static int refuse_problems(const struct plan *plan, struct error *err)
{
    static const char heading[] = "The checks failed, and nothing was changed";
    const struct buf *problems = &plan->problems;
    if (problems->len == 0)
        return STATUS_OK;
    if (sizeof heading + problems->len + 1 < ERROR_TEXT_MAX)
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s:\n%.*s", heading, (int)problems->len - 1, problems->data);
    fputs(problems->data, stderr);
    return error_set(err, STATUS_FAILED_PRECONDITION, "%s; the first host lists the problems", heading);
}

/* Refuses a first host with problems before its user starts the command on any other host. */
static int inspect_self(struct formation *run, struct error *err)
{
    FormFacts *facts;
    if (inspect_host(run->form, is_standalone(run), &facts, err))
        return (int)err->code;
    for (size_t i = 0; i < facts->n_problems; i++)
        plan_add_problem(&run->plan, facts->name, "%s", facts->problems[i]);
    return refuse_problems(&run->plan, err);
}

/* ---- gathering ---- */

static void print_invitation(struct form *form, bool generated)
{
    if (generated) /* also with --quiet, because the other hosts cannot join without it */
        printf("Passphrase: %s\n", form->passphrase);
    fflush(stdout);
    if (form->preseed)
        return; /* the lobby names the missing hosts */
    cli_say(form->cli, "\nOn each of the other hosts, run this command and enter the passphrase:\n");
    union ip_address own;
    if (form->first_address)
        cli_say(form->cli, "  covey cluster form --join --address %s\n", form->first_address);
    else if (form->member_address ? ip_parse(form->member_address, 0, &own) : own_address_default(&own))
        cli_say(form->cli, "  covey cluster form --join\nOn a network without multicast, add --address %s.\n",
                ip_text(&own, 0, &form->arena));
    if (form->expected > 0)
        cli_say(form->cli, "\nWaiting until there are %zu hosts, including this one.\n", form->expected);
    else
        cli_say(form->cli, "\nPress Enter when all hosts are listed.\n");
}

/* Unless this host's address is given or configured, it is the one at which the other hosts reached it. */
static int choose_own_address(struct formation *run, struct error *err)
{
    struct form *form = run->form;
    const char *reached = run->lobby.count > 0 ? run->lobby.guests[0].facts->first_address : form->first_address;
    union ip_address ip;
    const bool usable = reached && ip_parse(reached, 0, &ip) && own_address_find(&ip, NULL);
    return inspect_choose_address(form, usable ? &ip : NULL, err);
}

static int gather_hosts(struct formation *run, struct error *err)
{
    struct form *form = run->form;
    const bool generated = !form->passphrase;
    run->plan.members = inspect_members(form, err);
    if (!run->plan.members)
        return (int)err->code;
    if (form->first_name && !str_eq(form->first_name, form->name))
        return error_set(err, STATUS_FAILED_PRECONDITION, "This host is already a cluster member named %s", form->name);
    if (!form->preseed && inspect_self(run, err))
        return (int)err->code; /* with a preseed the other hosts are already waiting, and must hear the reason */
    if (generated)
        form->passphrase = passphrase_generate(&form->arena);
    if (lobby_open(form, err))
        return (int)err->code;
    if (form->expected != 1)
        form_firewall_warn_of_session(form);
    print_invitation(form, generated);
    if (lobby_gather(form, run->plan.members, &run->lobby, err))
        return (int)err->code;
    crash_point("form:gathered");
    return choose_own_address(run, err);
}

/* ---- checking ---- */

static void send_to_all(struct formation *run, const ProtobufCMessage *body)
{
    for (size_t i = 0; i < run->lobby.count; i++)
        session_send(run->lobby.guests[i].session, body);
}

/* A host read its clock between `asked_ns` and now. Only a reading outside that period proves a difference. */
static int64_t certain_skew_ns(int64_t reading_ns, int64_t asked_ns)
{
    const int64_t now_ns = time_unix_ns();
    return reading_ns > now_ns                        ? reading_ns - now_ns
           : reading_ns >= 0 && reading_ns < asked_ns ? reading_ns - asked_ns
                                                      : 0;
}

static int collect_facts(struct formation *run, struct error *err)
{
    struct plan *plan = &run->plan;
    Covey__Internal__V1__FormationCheck check = COVEY__INTERNAL__V1__FORMATION_CHECK__INIT;
    check.pool = (char *)plan->pool;
    check.find_spare = run->form->find_spare = !run->form->confirmed && run->lobby.count >= 2;
    const int64_t asked_ns = time_unix_ns(), end = time_mono_ms() + FORM_ANSWER_MS;
    send_to_all(run, &check.base);
    FormFacts *own;
    if (inspect_host(run->form, is_standalone(run), &own, err))
        return (int)err->code;
    plan->hosts[0] = (struct plan_host){.facts = own};
    plan->host_count = 1;
    for (size_t i = 0; i < run->lobby.count; i++) {
        struct guest *guest = &run->lobby.guests[i];
        struct error why = ERROR_INIT;
        const FormFacts *facts = SESSION_RECEIVE(guest->session, facts, end - time_mono_ms(), &why);
        if (facts)
            plan->hosts[plan->host_count++] = (struct plan_host){facts, certain_skew_ns(facts->clock_ns, asked_ns)};
        else
            plan_add_problem(plan, guest->facts->name, "%s", why.text);
    }
    return STATUS_OK;
}

/* Waits for a host's result. Returns NULL on success, and otherwise the reason. */
static const char *receive_result(struct formation *run, struct guest *guest, int64_t end_ms)
{
    struct error why = ERROR_INIT;
    const Covey__Internal__V1__FormationResult *result =
        SESSION_RECEIVE(guest->session, result, end_ms - time_mono_ms(), &why);
    if (result)
        form_firewall_warn(guest->facts->name, result->warning);
    if (result && *result->esp_fault)
        plan_add_esp_fault(&run->plan, guest->facts->name, result->esp_fault, &run->form->arena);
    return !result ? arena_strdup(&run->form->arena, why.text) : *result->error ? result->error : NULL;
}

static void probe_paths(struct formation *run)
{
    struct plan *plan = &run->plan;
    FormProbe request;
    probe_prepare(plan, &run->form->arena, &request);
    const int64_t end = time_mono_ms() + FORM_PROBE_MS + (int64_t)2 * FORM_ANSWER_MS;
    send_to_all(run, &request.base);
    probe_members(run->form, &request, plan);
    form_firewall_inspect_members(run->form, &request, plan);
    for (size_t i = 0; i < run->lobby.count; i++) {
        const char *problem = receive_result(run, &run->lobby.guests[i], end);
        if (problem)
            plan_add_problem(plan, run->lobby.guests[i].facts->name, "%s", problem);
    }
    plan_choose_encryption(plan);
}

static int check_hosts(struct formation *run, struct error *err)
{
    struct plan *plan = &run->plan;
    cli_say(run->form->cli, "Checking the hosts.\n");
    if (setup_survey(run->form, plan, err) || collect_facts(run, err))
        return (int)err->code;
    plan_check(plan);
    if (form_lan_check(run->form, plan, err))
        return (int)err->code;
    if (plan->problems.len == 0)
        probe_paths(run);
    return form_ceph_check(run->form, plan, err) ? (int)err->code : refuse_problems(plan, err);
}

/* ---- the question ---- */

static int confirm_plan(struct formation *run, struct error *err)
{
    struct form *form = run->form;
    struct buf text = {0};
    bool agreed = form->confirmed;
    plan_describe(&run->plan, &text);
    ceph_describe_plan(run->plan.ceph_plan, &text);
    if (!agreed || !form->cli->quiet)
        printf("\n%s", text.data);
    fflush(stdout);
    buf_free(&text);
    if (form_lan_offer(form, &run->plan, err) || availability_offer(form, &run->plan, &run->availability, err))
        return (int)err->code;
    if (!agreed && cli_ask_bool(form->cli, "Continue? (yes/no) [default=no]: ", "no", &agreed, err))
        return error_set(err, STATUS_CANCELLED, "The question was not answered, and nothing was changed; see --yes");
    if (!agreed)
        return error_set(err, STATUS_CANCELLED, "Cancelled; nothing was changed");
    /* The user may have taken a long time. */
    for (size_t i = 0; i < run->lobby.count; i++) {
        if (session_ended(run->lobby.guests[i].session))
            plan_add_problem(&run->plan, run->lobby.guests[i].facts->name, "the connection was lost");
    }
    return refuse_problems(&run->plan, err);
}

static int print_preseed(const struct formation *run)
{
    json_t *preseed = plan_preseed(&run->plan, run->form->passphrase);
    form_ceph_add_to_preseed(&run->plan, preseed);
    printf("\n# Save the following lines, and run \"covey cluster form --preseed FILE\" on every host.\n");
    int status = cli_print_yaml(preseed);
    json_decref(preseed);
    return status;
}

/* ---- joining ---- */

/* Sends the host a join token, and returns the ID of the token's operation. Returns NULL on error. */
static const char *send_order(struct formation *run, struct guest *guest, struct error *err)
{
    json_t *operation;
    Covey__Internal__V1__FormationOrder order = COVEY__INTERNAL__V1__FORMATION_ORDER__INIT;
    if (client_call(run->form->daemon, "Cluster/CreateJoinToken", json_pack("{s:s}", "server_name", guest->facts->name),
                    &operation, err))
        return NULL;
    const char *id = arena_strdup(&run->form->arena, json_text(operation, "id"));
    int status = token_encode(operation, &order.token, err);
    json_decref(operation);
    if (status)
        return NULL;
    form_lan_add_parents(&run->plan, run->plan.hosts[guest - run->lobby.guests + 1].facts, &order, &run->form->arena);
    crash_point("form:token");
    session_send(guest->session, &order.base);
    free(order.token);
    return id;
}

/* All hosts join at the same time, and one that fails does not stop the others. Returns the number of failures. */
static size_t join_hosts(struct formation *run)
{
    const char *tokens[FORM_HOSTS_MAX] = {0};
    size_t failures = 0;
    for (size_t i = 0; i < run->lobby.count; i++)
        tokens[i] = send_order(run, &run->lobby.guests[i], &run->lobby.guests[i].result);
    const int64_t end = time_mono_ms() + FORM_JOIN_MS;
    if (run->lobby.count > 0)
        cli_say(run->form->cli, "Waiting for %zu host%s to join.\n", run->lobby.count,
                run->lobby.count == 1 ? "" : "s");
    for (size_t i = 0; i < run->lobby.count; i++) {
        struct guest *guest = &run->lobby.guests[i];
        const char *reason = tokens[i] ? receive_result(run, guest, end) : guest->result.text;
        if (!reason) {
            cli_say(run->form->cli, "  %s has joined\n", guest->facts->name);
            continue;
        }
        fprintf(stderr, "  %s failed to join: %s\n", guest->facts->name, reason);
        failures++;
        if (tokens[i]) /* this fails if the token was used, and an unrevoked token expires */
            (void)client_cancel(run->form->daemon, tokens[i], ERROR_IGNORED);
    }
    crash_point("form:collected");
    return failures;
}

/* Returns the error that ends the run for all hosts; *failures counts the hosts that failed on their own. */
static int form_cluster(struct formation *run, size_t *failures, struct error *err)
{
    struct form *form = run->form;
    signals_set_farewell("Interrupted; nothing was changed.");
    if (gather_hosts(run, err) || check_hosts(run, err))
        return (int)err->code;
    if (cli_switch(form->cli, "print-preseed")) {
        for (size_t i = 0; i < run->lobby.count; i++)
            error_set(&run->lobby.guests[i].result, STATUS_CANCELLED, "It only printed a preseed; nothing was changed");
        return print_preseed(run);
    }
    if (confirm_plan(run, err) || form_ceph_remember(&run->plan, err))
        return (int)err->code;
    crash_point("form:confirmed");
    signals_set_farewell("Interrupted; the cluster is partly set up. " RUN_AGAIN);
    if (availability_apply(form, &run->availability, err) || setup_apply(form, &run->plan, err)) {
        const struct error cause = *err;
        return error_set(err, cause.code, "%.900s\n" RUN_AGAIN, cause.text);
    }
    *failures = join_hosts(run);
    if (*failures == 0 && form_ceph_apply(form, &run->plan, err))
        return (int)err->code;
    const size_t total = (is_standalone(run) ? 1 : json_object_size(run->plan.members)) + run->lobby.count;
    if (*failures == 0) {
        cli_say(form->cli, "The cluster is ready, with %zu member%s.\n", total, total == 1 ? "" : "s");
        availability_report(form, total);
        form_lan_report(form, &run->plan);
    }
    return STATUS_OK;
}

int form_run_first_host(struct form *form, struct error *err)
{
    struct formation *run = xcalloc(1, sizeof *run);
    size_t failures = 0;
    run->form = form;
    int status = form_cluster(run, &failures, err);
    const size_t joining = run->lobby.count;
    lobby_close(&run->lobby, status ? err : ERROR_IGNORED);
    json_decref(run->plan.members);
    json_decref(run->plan.tunnel_ends);
    json_decref(run->plan.lans);
    json_decref(run->plan.ceph_change);
    json_decref(run->plan.ceph_plan);
    buf_free(&run->plan.problems);
    free(run);
    if (status || failures == 0)
        return status;
    return error_set(err, STATUS_UNAVAILABLE, "%zu of %zu hosts failed to join\n" RUN_AGAIN, failures, joining);
}
