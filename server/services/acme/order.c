/* The leader's part: orders the certificate when it is due or requested, and reports failures as a condition. */
#include "acme.h"

#include "proto/core/speedup.h"
#include "proto/core/time_text.h"
#include "proto/core/time_units.h"
#include "proto/rpc/refusal.h"
#include "server/agent/system/conditions.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/advice.h"
#include "server/model/keys/acme_rules.h"
#include <stdatomic.h>
#include <string.h>

enum { CHECK_MS = 60000, DELIVERY_RETRY_MS = 5000 };

#define INTERRUPTED "The order was interrupted"

/* Held during an order and a delivery, so that no member gets an older certificate after a newer one. */
static pthread_mutex_t working = PTHREAD_MUTEX_INITIALIZER;
static atomic_bool has_new_settings, ordering;

static int obtain_certificate(const struct acme_settings *settings, struct acme_row *row, struct arena *arena,
                              struct error *err)
{
    const char *thumbprint = NULL;
    auto const register_account = *settings->eab_kid != '\0' ? acme__register_bound : acme__register;
    if (*row->account == '\0' && register_account(settings, row, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (settings->uses_dns) {
        return acme__run_lego(settings, row, arena, err);
    }
    if (acme__thumbprint(row->account_key, &thumbprint, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A proxy may own the port and forward to the API, so the order is tried in any case. */
    const char *closed = acme__serve_challenges(thumbprint, settings->http_address, arena);
    int status = acme__run_lego(settings, row, arena, err);
    if (status != STATUS_OK && *closed != '\0') {
        status = error_set(err, (enum status)status, "%s (%s)", arena_strdup(arena, err->text), closed);
    }
    if (daemon_leads(the_daemon)) { /* the next leader may need the port already */
        acme__serve_challenges("", "", arena);
    }
    return status;
}

/* The row holds the order as a failure until it has succeeded. */
static int order(const struct acme_settings *settings, struct acme_row *row, struct arena *arena, struct error *err)
{
    const uint64_t term = daemon_term(the_daemon);
    if (!str_eq(row->account_owner, settings->owner)) {
        row->account_owner = settings->owner;
        row->account = "";
        if (acme__create_key(&row->account_key, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    row->failures = str_eq(row->order_settings, settings->digest) ? row->failures + 1 : 1;
    row->order_settings = settings->digest;
    row->order_ns = time_unix_ns();
    row->error = INTERRUPTED;
    if (acme__store(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct acme_row result = *row;
    const int status = obtain_certificate(settings, &result, arena, err);
    if (daemon_term(the_daemon) != term) { /* another leader may have written the row */
        return error_set(err, STATUS_UNAVAILABLE, INTERRUPTED " by a change of the leader");
    }
    result.error = status == STATUS_OK ? "" : arena_strdup(arena, err->text);
    result.subject = status == STATUS_OK ? settings->subject : row->subject;
    result.failures = status == STATUS_OK ? 0 : row->failures;
    if (acme__store(&result, status == STATUS_OK ? err : ERROR_IGNORED) != STATUS_OK) {
        return (int)err->code;
    }
    *row = result;
    log_info("acme.order", "subject=\"%s\" error=\"%s\"", settings->subject, row->error);
    return status;
}

static void report(const struct acme_row *row, const char *undelivered, struct arena *arena)
{
    struct condition found[2];
    size_t count = 0;
    int64_t from_s = 0, until_s = 0;
    if (*row->error != '\0') {
        const char *state = "There is no ACME certificate";
        if (cert_dates(row->certificate, &from_s, &until_s, ERROR_IGNORED) == STATUS_OK) {
            char until[TIME_TEXT_SIZE];
            time_text_utc(until_s, until);
            state = arena_printf(arena, "The ACME certificate is valid until %s, and was not renewed", until);
        }
        found[count++] = (struct condition){.part = "order", .cause = arena_printf(arena, "%s: %s", state, row->error)};
    }
    if (*undelivered != '\0') {
        found[count++] = (struct condition){
            .part = "delivery",
            .cause = arena_printf(arena, "Members have not installed the ACME certificate: %s", undelivered),
            .advice = PLAIN_ADVICE("Remove the cause; the leader keeps trying.")};
    }
    for (size_t i = 0; i < count; i++) {
        found[i].kind = WARNING_ACME;
        found[i].by_leader = true;
    }
    conditions_replace(WARNING_ACME, true, found, count);
}

/* The account stays, so that turning ACME on again registers no further one. */
static int forget_certificate(struct acme_row *row, struct error *err)
{
    if (*row->order_settings == '\0') {
        return STATUS_OK;
    }
    row->certificate = row->key = row->subject = row->order_settings = row->error = "";
    row->failures = 0;
    return acme__store(row, err);
}

/* The caller holds `working`. */
static int reconcile(bool force, struct arena *arena, struct error *err)
{
    struct acme_settings settings;
    struct acme_row row;
    acme__settings(&settings, arena);
    if (acme__load(&row, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    if (settings.domains[0] == NULL) {
        status = force ? error_set(err, STATUS_FAILED_PRECONDITION, "acme.domain is not set")
                       : forget_certificate(&row, err);
    } else if (force || acme__next_order_s(&row, &settings) <= time_unix_ns() / NS_PER_S) {
        acme__deliver(&row, arena); /* an order can take minutes */
        atomic_store(&ordering, true);
        status = order(&settings, &row, arena, err);
        atomic_store(&ordering, false);
    }
    if (daemon_leads(the_daemon)) {
        report(&row, acme__deliver(&row, arena), arena);
    }
    return status;
}

static void run_job(void)
{
    struct error err = ERROR_INIT;
    struct arena arena;
    arena_init(&arena);
    pthread_mutex_lock(&working);
    if (reconcile(false, &arena, &err) != STATUS_OK) {
        log_info("acme.failed", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    }
    pthread_mutex_unlock(&working);
    arena_clear(&arena);
}

static bool is_due(int64_t elapsed_ms)
{
    return atomic_exchange(&has_new_settings, false) ||
           (elapsed_ms >= speedup_shorten(DELIVERY_RETRY_MS) && acme__delivery_due());
}

void acme__schedule(void)
{
    static const struct scheduler_job job = {.name = "acme", .interval_ms = CHECK_MS, .is_due = is_due, .run = run_job};
    scheduler_add(&job);
}

void acme__settings_changed(void)
{
    atomic_store(&has_new_settings, true);
}

static Google__Protobuf__Timestamp *timestamp_of(int64_t unix_s, struct arena *arena)
{
    Google__Protobuf__Timestamp *time = arena_alloc(arena, sizeof *time);
    google__protobuf__timestamp__init(time);
    time->seconds = unix_s;
    return time;
}

int acme__get_state(struct rpc_call *call, const Covey__V1__Empty *request, Covey__V1__AcmeState **response,
                    struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct acme_settings settings;
    struct acme_row row;
    int64_t from_s = 0, until_s = 0;
    const bool was_ordering = atomic_load(&ordering);
    acme__settings(&settings, arena);
    if (acme__load(&row, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__AcmeState *state = *response = arena_alloc(arena, sizeof *state);
    covey__v1__acme_state__init(state);
    state->fingerprint = arena_alloc(arena, FINGERPRINT_SIZE);
    if (cert_dates(row.certificate, &from_s, &until_s, ERROR_IGNORED) == STATUS_OK &&
        cert_fingerprint(row.certificate, state->fingerprint, ERROR_IGNORED) == STATUS_OK) {
        state->domains = acme_split(row.subject, " ", arena) + 1; /* after the authority's URL */
        while (state->domains[state->n_domains] != NULL) {
            state->n_domains++;
        }
        state->expires_at = timestamp_of(until_s, arena);
    }
    state->ordering = str_eq(row.error, INTERRUPTED) && (was_ordering || atomic_load(&ordering));
    state->last_error = state->ordering ? "" : (char *)row.error;
    state->last_order_at = row.order_ns != 0 ? timestamp_of(row.order_ns / NS_PER_S, arena) : NULL;
    if (settings.domains[0] != NULL) {
        const int64_t next_s = acme__next_order_s(&row, &settings), now_s = time_unix_ns() / NS_PER_S;
        state->next_order_at = timestamp_of(next_s > now_s ? next_s : now_s, arena);
    }
    return STATUS_OK;
}

int acme__renew(struct rpc_call *call, const Covey__V1__Empty *request, Covey__V1__AcmeState **response,
                struct error *err, void *ud)
{
    if (atomic_load(&ordering)) {
        error_set(err, STATUS_FAILED_PRECONDITION, "An order is in progress");
        return error_hint_shell(err, "\"covey acme show\" has its result");
    }
    pthread_mutex_lock(&working);
    const int status = reconcile(true, rpc_arena(call), err);
    pthread_mutex_unlock(&working);
    if (status != STATUS_OK) {
        return status;
    }
    return acme__get_state(call, request, response, err, ud);
}
