/* See proxied.h. */
#include "proxied.h"

#include "proto/core/core.h"
#include <jansson.h>
#include <stdatomic.h>
#include <stdio.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the content of `clients` */
static json_t *_Atomic clients;                          /* a map from peer to client; NULL until a proxy connects */

void proxied_note(const char *peer, const char *client)
{
    const bool direct = str_eq(peer, client);
    char host[16], port[6], ipv4[sizeof host + sizeof port];
    if (sscanf(peer, "[::ffff:%15[0-9.]]:%5s", host, port) == 2) { /* gRPC reports a mapped address as IPv4 */
        snprintf(ipv4, sizeof ipv4, "%s:%s", host, port);
        peer = ipv4;
    }
    pthread_mutex_lock(&lock);
    if (direct) {
        json_object_del(clients, peer);
    } else {
        if (clients == NULL) {
            clients = json_object();
        }
        json_object_set_new(clients, peer, json_string(client));
    }
    pthread_mutex_unlock(&lock);
}

void proxied_resolve(char *address, size_t size)
{
    if (clients == NULL) {
        return;
    }
    pthread_mutex_lock(&lock);
    const char *client = json_string_value(json_object_get(clients, address));
    if (client != NULL) {
        snprintf(address, size, "%s", client);
    }
    pthread_mutex_unlock(&lock);
}
