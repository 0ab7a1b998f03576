/* See known_hosts.h. */
#include "known_hosts.h"

#include "proto/core/core.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

struct known_host {
    char *name, *ips;
    struct known_host *next;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the list */
static struct known_host *hosts;
static atomic_uint generation;

/* Returns the link to the entry, or the NULL at the end of the list. */
static struct known_host **find_link(const char *host)
{
    struct known_host **link = &hosts;
    while (*link != NULL && !str_eq((*link)->name, host)) {
        link = &(*link)->next;
    }
    return link;
}

static bool includes_all(const char *ips, const char *others)
{
    char *padded = xasprintf(" %s ", ips), *copy = xstrdup(others), *rest = copy;
    bool includes = true;
    while (includes && rest != NULL) {
        char *word = xasprintf(" %s ", strsep(&rest, " "));
        includes = strstr(padded, word) != NULL;
        free(word);
    }
    free(copy);
    free(padded);
    return includes;
}

bool known_hosts_set(const char *host, const char *ips)
{
    pthread_mutex_lock(&lock);
    struct known_host **link = find_link(host), *old = *link;
    bool changes = old != NULL || ips != NULL;
    if (old != NULL && ips != NULL) {
        changes = !includes_all(old->ips, ips) || !includes_all(ips, old->ips);
    }
    if (changes && old != NULL) {
        *link = old->next;
        free(old->name);
        free(old->ips);
        free(old);
    }
    if (changes && ips != NULL) {
        struct known_host *added = xmalloc(sizeof *added);
        *added = (struct known_host){xstrdup(host), xstrdup(ips), hosts};
        hosts = added;
    }
    atomic_fetch_add(&generation, changes);
    pthread_mutex_unlock(&lock);
    return changes;
}

char *known_hosts_get(const char *host)
{
    pthread_mutex_lock(&lock);
    const struct known_host *found = *find_link(host);
    char *ips = found != NULL ? xstrdup(found->ips) : NULL;
    pthread_mutex_unlock(&lock);
    return ips;
}

unsigned known_hosts_generation(void)
{
    return atomic_load(&generation);
}

int known_hosts_lookup(const char *host, const char *port, const struct addrinfo *hints, struct addrinfo **out)
{
    char *ips = known_hosts_get(host), *rest = ips;
    struct addrinfo numeric = *hints, **end = out;
    numeric.ai_flags |= AI_NUMERICHOST;
    *out = NULL;
    while (rest != NULL) {
        if (getaddrinfo(strsep(&rest, " "), port, &numeric, end) != 0) {
            *end = NULL;
        }
        while (*end != NULL) { /* glibc frees a list entry by entry, so lists can be joined */
            end = &(*end)->ai_next;
        }
    }
    free(ips);
    return *out != NULL ? 0 : getaddrinfo(host, port, hints, out);
}
