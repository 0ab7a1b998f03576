/* See request.h. */
#include "request.h"

#include "sync.h"

#include <string.h>

enum { LEADER_PATIENCE_MS = 3000 }; /* then the copies answer as they are, before the sender gives up */

void pass_due_at(struct server_pass *pass, int64_t due_ms)
{
    if (due_ms < pass->next_ms) {
        pass->next_ms = due_ms;
    }
}

struct in6_addr sender_address(const struct sockaddr_storage *address)
{
    if (address->ss_family == AF_INET6) {
        return ((const struct sockaddr_in6 *)address)->sin6_addr;
    }
    struct in6_addr mapped = {.s6_addr = {[10] = 0xff, [11] = 0xff}};
    memcpy(&mapped.s6_addr[12], &((const struct sockaddr_in *)address)->sin_addr, sizeof(struct in_addr));
    return mapped;
}

/* Only a known peer can make the leader build a zone. */
static bool await_content(struct dns_request *request, const struct server_pass *pass)
{
    const struct zone_copy *zone = zone_set_find(pass->set, &request->query.name);
    request->from_peer = answer_find_peer(zone, &request->query, &request->sender) != NULL;
    if (request->from_peer) {
        request->round = sync_request(zone->text);
    }
    return request->from_peer;
}

bool request_begin(struct dns_request *request, size_t size, const struct server_pass *pass)
{
    if (!dns_query_parse(request->message, size, &request->query)) {
        return false;
    }
    request->round = 0;
    request->deadline_ms = pass->now_ms + LEADER_PATIENCE_MS;
    if (request->query.rcode == LDNS_RCODE_NOERROR && !await_content(request, pass)) {
        request->round = sync_request(NULL); /* The sender may just have become a peer. */
    }
    return true;
}

bool request_is_ready(struct dns_request *request, struct server_pass *pass)
{
    if (request->round != 0 && request->round <= pass->finished_round && !request->from_peer) {
        await_content(request, pass);
    }
    if (request->round <= pass->finished_round || pass->now_ms >= request->deadline_ms) {
        return true;
    }
    pass_due_at(pass, request->deadline_ms);
    return false;
}
