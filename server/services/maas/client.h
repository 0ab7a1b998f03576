/* Requests to the MAAS API, sent by covey-download. Every function blocks, so none may run inside a transaction.
 *
 * UNAVAILABLE and DEADLINE_EXCEEDED mean that MAAS gave no usable answer and may or may not have acted. Any other error
 * is a refusal. A client belongs to one thread. */
#ifndef COVEY_SERVER_MAAS_CLIENT_H
#define COVEY_SERVER_MAAS_CLIENT_H

#include "answers.h"

struct maas_client {
    struct arena arena;
    const char *url, *api_key;
    uint64_t term; /* if not 0, requests fail once this member no longer leads in that term */
    /* These are fetched once per client. */
    struct maas_subnet *subnets;
    size_t subnet_count;
    struct maas_known_machine *machines;
    size_t machine_count;
};

/* Whether the keys that MAAS needs are set and active. Never blocks. */
bool maas_configured(void);

/* Copies its arguments. Release the client with maas_client_clear(). */
void maas_client_init(struct maas_client *client, const char *url, const char *api_key);
/* The same with the server's keys, for the leader. */
void maas_client_init_leading(struct maas_client *client);
void maas_client_clear(struct maas_client *client);

/* The names and values of a query or form. A field whose value is NULL is left out. */
#define MAAS_FIELDS(...) ((const char *const[]){__VA_ARGS__, NULL})
struct maas_request {
    const char *method;
    const char *path;          /* below URL/api/2.0/ */
    const char *const *fields; /* the query of a GET, otherwise the body; may be NULL */
};
/* Succeeds only for a 2xx answer. out->status is set in any case, and is 0 without an answer. */
int maas_send(struct maas_client *client, const struct maas_request *request, struct maas_answer *out,
              struct arena *arena, struct error *err);
bool maas_gave_no_answer(int status);

/* Checks that the server is a MAAS and accepts the API key. */
int maas_probe(struct maas_client *client, struct error *err);
int maas_find_machine(struct maas_client *client, const char *name, struct maas_machine *out, struct error *err);
int maas_find_subnet(struct maas_client *client, const char *name, struct maas_subnet *out, struct error *err);

#endif
