/* See host_names.h. Connections and listeners use only the table of known_hosts.h, so they never wait for the resolver.
 * A lookup cannot be cancelled, so each has a detached thread, which the daemon's stop does not wait for. A failed
 * lookup changes nothing. */
#include "host_names.h"

#include "cluster.h"
#include "proto/core/speedup.h"
#include "proto/rpc/targets.h"
#include "server/core/base/background_task.h"
#include "server/core/base/view.h"
#include "server/model/known_hosts.h"

#include <arpa/inet.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define STATE_KEY "host_names" /* one line for each name: "NAME IP IP…" */

enum {
    REFRESH_MS = 30 * 1000,
    ROUND_MS = 5000, /* also the interval of lookups while a member is missing, because it may have moved */
    START_WAIT_MS = 1000,
    START_POLL_MS = 5,
};

struct host_name {
    char *name;
    int64_t asked_ms; /* 0 = never */
    bool is_used, fails;
    bool is_asking; /* a thread refers to the entry */
    struct host_name *next;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the list and its entries */
static struct host_name *names;
static atomic_uint lookups; /* that are under way */

static int64_t update_names(void *ud);
static struct background_task update_task = {.name = "host names", .run = update_names};

/* Returns the host of "host:port", which the caller frees, or NULL unless it is a name. */
static char *name_of(const char *address)
{
    struct in_addr ip;
    if (str_empty(address) || *address == '[' || *address == ':' || strchr(address, ':') != strrchr(address, ':')) {
        return NULL;
    }
    char *host = xasprintf("%.*s", (int)strcspn(address, ":"), address);
    if (inet_pton(AF_INET, host, &ip) == 1) {
        free(host);
        return NULL;
    }
    return host;
}

/* A gRPC target has one address family, so a mixed list maps its IPv4 addresses. */
static char *target_of(const char *address)
{
    const char *port = strrchr(address, ':');
    char *host = name_of(address), *ips = host != NULL && port != NULL ? known_hosts_get(host) : NULL, *rest = ips;
    free(host);
    if (ips == NULL) {
        return NULL;
    }
    const bool has_ipv6 = strchr(ips, ':') != NULL;
    struct buf target = {0};
    for (const char *prefix = has_ipv6 ? "ipv6:" : "ipv4:"; rest != NULL; prefix = ",") {
        const char *ip = strsep(&rest, " ");
        if (has_ipv6) {
            buf_printf(&target, "%s[%s%s]%s", prefix, strchr(ip, ':') != NULL ? "" : "::ffff:", ip, port);
        } else {
            buf_printf(&target, "%s%s%s", prefix, ip, port);
        }
    }
    free(ips);
    return buf_take(&target);
}

/* ---- lookups ---- */

/* Leaves out addresses with a scope, which is not stable across boots. Returns the result of getaddrinfo(). */
static int resolve(const char *name, struct buf *ips)
{
    struct addrinfo *found = NULL;
    const int code = getaddrinfo(name, NULL, &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &found);
    if (code != 0) {
        return code;
    }
    for (const struct addrinfo *one = found; one != NULL; one = one->ai_next) {
        char ip[NI_MAXHOST];
        if (getnameinfo(one->ai_addr, one->ai_addrlen, ip, sizeof ip, NULL, 0, NI_NUMERICHOST) == 0 &&
            strchr(ip, '%') == NULL) {
            buf_printf(ips, "%s%s", ips->len > 0 ? " " : "", ip);
        }
    }
    freeaddrinfo(found);
    return ips->len > 0 ? 0 : EAI_NODATA;
}

static void *lookup_main(void *ud)
{
    struct host_name *entry = ud;
    struct buf ips = {0};
    const int code = resolve(entry->name, &ips);
    const bool has_changed = code == 0 && known_hosts_set(entry->name, ips.data);
    pthread_mutex_lock(&lock);
    if (code != 0 && !entry->fails) {
        log_warn("name.unresolved", "name=%s error=\"%s\" text=\"its last addresses, if any, stay in use\"",
                 entry->name, gai_strerror(code));
    } else if (has_changed || (code == 0 && entry->fails)) {
        log_info("name.resolved", "name=%s addresses=\"%s\"", entry->name, ips.data);
    }
    entry->fails = code != 0;
    entry->is_asking = false;
    pthread_mutex_unlock(&lock);
    buf_free(&ips);
    atomic_fetch_sub(&lookups, 1);
    if (has_changed) {
        background_task_request(&update_task);
    }
    return NULL;
}

/* With the lock. A later round repeats a lookup that gets no thread. */
static void start_lookup(struct host_name *entry)
{
    pthread_t lookup_thread;
    entry->is_asking = pthread_create(&lookup_thread, NULL, lookup_main, entry) == 0;
    if (entry->is_asking) {
        entry->asked_ms = time_mono_ms();
        atomic_fetch_add(&lookups, 1);
        pthread_detach(lookup_thread);
    }
}

/* ---- the list of names ---- */

/* With the lock. */
static void use_address(const char *address)
{
    char *name = name_of(address);
    if (name == NULL) {
        return;
    }
    struct host_name **link = &names;
    while (*link != NULL && !str_eq((*link)->name, name)) {
        link = &(*link)->next;
    }
    if (*link == NULL) {
        *link = xcalloc(1, sizeof **link);
        (*link)->name = xstrdup(name);
    }
    (*link)->is_used = true;
    free(name);
}

/* With the lock. Returns whether a member is missing. */
static bool mark_used_names(void)
{
    static const char *const keys[] = {"core.https_address", "cluster.https_address", "core.metrics_address",
                                       "core.dns_address"};
    bool is_missing = !daemon_leads(the_daemon) && attach_known_leader() == 0;
    const struct view *view = view_get();
    for (struct host_name *entry = names; entry != NULL; entry = entry->next) {
        entry->is_used = view->message->n_members == 0; /* an empty view is no evidence */
    }
    for (size_t i = 0; i < view->message->n_members; i++) {
        use_address(view->message->members[i]->address);
        is_missing = is_missing || !view->message->members[i]->online;
    }
    view_unref(view);
    for (size_t i = 0; i < countof(keys); i++) {
        char *address = local_config_get(the_daemon->local, keys[i]);
        use_address(address);
        free(address);
    }
    return is_missing;
}

/* With the lock. */
static void store_names(void)
{
    struct buf text = {0};
    struct error err = ERROR_INIT;
    for (const struct host_name *entry = names; entry != NULL; entry = entry->next) {
        char *ips = known_hosts_get(entry->name);
        if (ips != NULL) {
            buf_printf(&text, "%s %s\n", entry->name, ips);
        }
        free(ips);
    }
    char *stored = local_state_get(the_daemon->local, STATE_KEY);
    const bool differs = text.len > 0 ? !str_eq(stored, text.data) : stored != NULL;
    if (differs && local_state_set(the_daemon->local, STATE_KEY, text.data, &err) != STATUS_OK) {
        log_warn("name.store", "error=\"%s\"", err.text); /* the next round tries again */
    }
    free(stored);
    buf_free(&text);
}

/* Before any other thread uses the list. */
static void load_names(void)
{
    char *stored = local_state_get(the_daemon->local, STATE_KEY), *rest = stored;
    while (rest != NULL) {
        char *ips = strsep(&rest, "\n");
        const char *name = strsep(&ips, " ");
        if (!str_empty(ips)) {
            use_address(name);
            known_hosts_set(name, ips);
        }
    }
    free(stored);
}

/* Drops the names that are no longer used, starts the lookups that are due, and stores the known addresses. */
static int64_t update_names(void *ud)
{
    pthread_mutex_lock(&lock);
    const int64_t interval_ms = speedup_shorten(mark_used_names() ? ROUND_MS : REFRESH_MS);
    for (struct host_name **link = &names; *link != NULL;) {
        struct host_name *entry = *link;
        if (!entry->is_used && !entry->is_asking) {
            *link = entry->next;
            known_hosts_set(entry->name, NULL);
            free(entry->name);
            free(entry);
            continue;
        }
        if (!entry->is_asking && (entry->asked_ms == 0 || time_mono_ms() - entry->asked_ms >= interval_ms)) {
            start_lookup(entry);
        }
        link = &entry->next;
    }
    store_names();
    pthread_mutex_unlock(&lock);
    return BACKGROUND_DONE;
}

static void *rounds_main(void *ud)
{
    while (background_pause(speedup_shorten(ROUND_MS))) {
        update_names(NULL);
    }
    return NULL;
}

/* The name of a member that has just joined does not wait for the next round. */
static void follow_view(void)
{
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members; i++) {
        char *name = name_of(view->message->members[i]->address), *ips = name != NULL ? known_hosts_get(name) : NULL;
        if (name != NULL && ips == NULL) {
            background_task_request(&update_task);
        }
        free(ips);
        free(name);
    }
    view_unref(view);
}

void host_names_start(void)
{
    load_names();
    rpc_set_target_source(target_of);
    update_names(NULL);
    /* If this host's own name has a new address, the listeners should use that one. */
    const int64_t until_ms = time_mono_ms() + START_WAIT_MS;
    while (atomic_load(&lookups) > 0 && time_mono_ms() < until_ms) {
        usleep(START_POLL_MS * 1000);
    }
    view_on_change(follow_view);
    background_start("name rounds", rounds_main, NULL); /* logs a failure */
}
