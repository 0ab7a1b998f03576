/* Runs the DNS server where core.dns_address says. An address that is unavailable at startup raises a warning and is
 * tried again, like the other listen addresses. */
#include "server.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/noun.h"
#include "server/core/base/advice.h"
#include "server/services/config/watch.h"
#include "sync.h"

#include <stdlib.h>

#define ADDRESS_KEY "core.dns_address"

enum { RETRY_MS = 2000, REBIND_ATTEMPTS = 10, REBIND_PAUSE_MS = 100 };

static struct {
    pthread_mutex_t lock; /* protects the rest */
    char *wanted, *bound; /* the configured address and that of `server`; NULL for none */
    struct dns_server *server;
    bool supervised;
} listening = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* The caller holds the lock, as for the next function. */
static void replace_server(struct dns_server *server, const char *address)
{
    sync_enable(server != NULL ? dns_server_wake_fd(server) : -1);
    dns_server_stop(listening.server);
    free(listening.bound);
    listening.server = server;
    listening.bound = server != NULL ? xstrdup(address) : NULL;
}

static int listen_on(const char *address, struct error *err)
{
    if (!background_pause(0)) {
        address = NULL; /* The daemon is stopping. */
    }
    if (str_eq(address, listening.bound)) {
        return STATUS_OK;
    }
    bool in_use = false;
    struct dns_server *server = address != NULL ? dns_server_start(address, &in_use, err) : NULL;
    if (server == NULL && in_use && listening.server != NULL) { /* a wildcard and an address on the same port */
        replace_server(NULL, NULL);
        /* A program that another thread is starting holds the closed sockets until exec. */
        int attempts = 0;
        do {
            *err = (struct error)ERROR_INIT;
            server = dns_server_start(address, &in_use, err);
        } while (server == NULL && in_use && ++attempts < REBIND_ATTEMPTS && background_pause(REBIND_PAUSE_MS));
    }
    if (server == NULL && address != NULL) {
        return (int)err->code;
    }
    replace_server(server, address);
    return STATUS_OK;
}

/* Runs while an address is configured. It repeats a failed bind, keeps the warning true, and closes the sockets when
 * the daemon stops. */
static void *supervise(void *ud)
{
    for (bool running = true;; running = background_pause(RETRY_MS)) {
        struct error err = ERROR_INIT;
        struct arena arena;
        arena_init(&arena);
        const struct condition condition = {.kind = WARNING_ADDRESS_UNAVAILABLE,
                                            .object = CONDITION_ZONES,
                                            .cause = err.text,
                                            .advice = advice_for_address(ADDRESS_KEY, &arena)};
        pthread_mutex_lock(&listening.lock);
        if ((listening.server == NULL || !running) && listen_on(listening.wanted, &err) != STATUS_OK) {
            condition_set(&condition);
        } else {
            condition_clear(&condition);
        }
        const bool needed = listening.supervised = running && listening.wanted != NULL;
        pthread_mutex_unlock(&listening.lock);
        arena_clear(&arena);
        if (!needed) {
            return NULL;
        }
    }
}

static int try_address(const struct settings *values, struct error *err)
{
    pthread_mutex_lock(&listening.lock);
    const int status = listen_on(settings_get(values, ADDRESS_KEY), err);
    pthread_mutex_unlock(&listening.lock);
    return status;
}

static void follow_address(const struct settings *values)
{
    const char *address = settings_get(values, ADDRESS_KEY);
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&listening.lock);
    free(listening.wanted);
    listening.wanted = address != NULL ? xstrdup(address) : NULL;
    if (listen_on(address, &err) != STATUS_OK) {
        log_warn("dns.listen", "error=\"%s\" text=\"trying again\"", err.text);
        replace_server(NULL, NULL);
    }
    if (address != NULL && !listening.supervised && background_pause(0)) {
        listening.supervised = background_start("dns listen", supervise, NULL) == 0;
    }
    pthread_mutex_unlock(&listening.lock);
}

static void watch_address(struct daemon *daemon)
{
    static const struct config_watcher watcher = {
        .prefix = ADDRESS_KEY, .check = try_address, .changed = follow_address};
    config_watch(&watcher);
}

const struct noun nameserver_noun = {.bind = watch_address};
