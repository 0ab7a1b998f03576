/* The questions for a server that joins a cluster with a token or a password; see dialogue.h. The cluster must trust
 * this server before it reveals its member-specific keys. */
#include "client/cli/admin/preseed.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "dialogue.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

enum { INIT_CONNECT_MS = 10 * 1000 };

static bool is_token(const char *text, struct error *err)
{
    json_t *decoded = token_decode(text, err);
    json_decref(decoded);
    return decoded != NULL;
}

static int ask_for_token(struct cli *cli, char **token, struct error *err)
{
    for (int tries = 0; tries < CLI_QUESTION_TRIES_MAX; tries++) {
        struct error why = ERROR_INIT;
        ASK(cli_ask_text(cli, "Please provide join token: ", NULL, token, err));
        if (is_token(*token, &why))
            return STATUS_OK;
        free(*token);
        *token = NULL;
        cli_ask_again(why.text);
    }
    return cli_no_answer(err);
}

/* Sets *token to NULL if the user has none. */
static int ask_token(struct cli *cli, char **token, struct error *err)
{
    char *answer;
    *token = NULL;
    for (int tries = 0; tries < CLI_QUESTION_TRIES_MAX; tries++) {
        ASK(cli_ask(cli, "Do you have a join token? (yes/no/[token]) [default=no]: ", "no", &answer, err));
        bool yes = strcasecmp(answer, "yes") == 0 || strcasecmp(answer, "y") == 0;
        bool no = strcasecmp(answer, "no") == 0 || strcasecmp(answer, "n") == 0;
        if (yes) {
            free(answer);
            return ask_for_token(cli, token, err);
        }
        if (no) {
            free(answer);
            return STATUS_OK;
        }
        if (is_token(answer, ERROR_IGNORED)) {
            *token = answer;
            return STATUS_OK;
        }
        free(answer);
        cli_ask_again("Not yes/no, or invalid join token");
    }
    return cli_no_answer(err);
}

static int aborted(struct error *err)
{
    return error_set(err, STATUS_CANCELLED, "User aborted configuration");
}

/* Shows the fingerprint of the cluster's certificate and asks whether it is the right one. */
static int ask_fingerprint(struct cli *cli, const char *fingerprint, struct error *err)
{
    printf(
        "Cluster fingerprint: %s\nCompare it with the certificate fingerprint that \"lxc info\" shows on a member.\n",
        fingerprint);
    for (int tries = 0; tries < CLI_QUESTION_TRIES_MAX; tries++) {
        char *answer;
        ASK(cli_ask(cli, "Is this the correct fingerprint? (yes/no/[fingerprint]) [default=no]: ", "no", &answer, err));
        bool yes =
            strcasecmp(answer, "yes") == 0 || strcasecmp(answer, "y") == 0 || strcasecmp(answer, fingerprint) == 0;
        bool no = strcasecmp(answer, "no") == 0 || strcasecmp(answer, "n") == 0;
        free(answer);
        if (yes || no)
            return yes ? STATUS_OK : aborted(err);
        cli_ask_again("Not yes/no or fingerprint");
    }
    return cli_no_answer(err);
}

static int ask_join_by_password(struct cli *cli, json_t *cluster, struct error *err)
{
    char *text, *pem = NULL, fingerprint[FINGERPRINT_SIZE];
    ASK(ask_member_name(cli, &text, err));
    json_object_set_new(cluster, "server_name", json_string(text));
    free(text);
    for (int tries = 0; !pem; tries++) {
        if (tries == CLI_QUESTION_TRIES_MAX)
            return cli_no_answer(err);
        ASK(cli_ask_text(cli, "IP address or FQDN of an existing cluster member (may include port): ", NULL, &text,
                         err));
        char *address = address_canonical(text);
        struct error e = ERROR_INIT;
        if (client_server_certificate(address, INIT_CONNECT_MS, &pem, fingerprint, &e))
            printf("Error connecting to existing cluster member \"%s\": %s\n", text, e.text);
        else
            json_object_set_new(cluster, "cluster_address", json_string(address));
        free(address);
        free(text);
    }
    json_object_set_new(cluster, "cluster_certificate", json_string(pem));
    free(pem);
    ASK(ask_fingerprint(cli, fingerprint, err));
    for (int tries = 0; tries < CLI_QUESTION_TRIES_MAX; tries++) {
        ASK(cli_ask_password(cli, "Cluster trust password: ", &text, err));
        bool given = *text != 0;
        json_object_set_new(cluster, "cluster_password", json_string(text));
        free(text);
        if (given)
            return STATUS_OK;
        cli_ask_again(NULL);
    }
    return cli_no_answer(err);
}

/* Connects to the cluster with this server's certificate, whose fingerprint is stored in `own`. */
static int connect_as_server(struct cli *cli, const json_t *cluster, struct identity *identity,
                             struct covey_client **client, struct error *err)
{
    char *cert = xasprintf("%s/server.crt", cli_state_dir(cli)), *key = xasprintf("%s/server.key", cli_state_dir(cli));
    char fingerprint[FINGERPRINT_SIZE];
    int status = identity_load(cert, key, identity, err);
    free(cert);
    free(key);
    if (!status && (status = cert_fingerprint(json_text(cluster, "cluster_certificate"), fingerprint, err)))
        identity_free(identity);
    if (!status)
        *client = client_connect_tls(json_text(cluster, "cluster_address"), fingerprint, identity);
    return status;
}

/* Adds this server's certificate to the cluster's trust store and reads the member-specific keys. *added is set if the
 * certificate was not trusted before. */
static int trust_and_read(struct cli *cli, json_t *cluster, bool *added, json_t **remote, struct error *err)
{
    struct identity identity = {0};
    struct covey_client *client;
    int status = connect_as_server(cli, cluster, &identity, &client, err);
    if (status)
        return status;
    char *der = cert_pem_to_base64_der(identity.cert_pem);
    status = client_call(client, "Certificates/CreateCertificate",
                         json_pack("{s:s,s:s,s:s,s:s}", "type", "server", "name", json_text(cluster, "server_name"),
                                   "certificate", der ? der : "", "password", json_text(cluster, "cluster_password")),
                         NULL, err);
    *added = !status;
    if (!status || status == STATUS_ALREADY_EXISTS) {
        json_object_set_new(cluster, "cluster_password",
                            json_string("")); /* the token is used up, and trust is established */
        json_object_del(cluster, "cluster_token");
        status = STATUS_OK;
    } else {
        error_prefix(err, "Failed to setup trust relationship with cluster");
    }
    if (!status)
        status = client_call(client, "Cluster/GetCluster", NULL, remote, err);
    free(der);
    covey_close(client);
    identity_free(&identity);
    return status;
}

void revoke_join_trust(struct cli *cli, const json_t *cluster)
{
    struct identity identity = {0};
    struct covey_client *client;
    struct error err = ERROR_INIT;
    int status = connect_as_server(cli, cluster, &identity, &client, &err);
    if (!status) {
        status = client_call(client, "Certificates/DeleteCertificate",
                             json_pack("{s:s}", "fingerprint", identity.fingerprint), NULL, &err);
        covey_close(client);
        identity_free(&identity);
    }
    if (status)
        fprintf(stderr, "This server's certificate may still be in the cluster's trust store: %s\n", err.text);
}

int ask_join(struct cli *cli, json_t *cluster, bool *trusted, struct error *err)
{
    char *token;
    bool yes;
    if (geteuid() != 0)
        return error_set(err, STATUS_PERMISSION_DENIED, "Joining an existing cluster requires root privileges");
    ASK(ask_token(cli, &token, err));
    if (token) {
        json_object_set_new(cluster, "cluster_token", json_string(token));
        free(token);
        ASK(join_complete(cluster, err));
        json_object_del(cluster, "cluster_token"); /* the token now serves as the password */
    } else {
        ASK(ask_join_by_password(cli, cluster, err));
    }
    ASK(cli_ask_bool(cli, "All existing data is lost when joining a cluster, continue? (yes/no) [default=no] ", "no",
                     &yes, err));
    if (!yes)
        return aborted(err);
    json_object_set_new(cluster, "discard_data", json_true()); /* no preseed file can say so */
    json_t *remote, *key;
    ASK(trust_and_read(cli, cluster, trusted, &remote, err));
    json_t *answers = json_array();
    size_t index;
    int status = STATUS_OK;
    json_array_foreach(json_object_get(remote, "member_config"), index, key)
    {
        char *question = xasprintf("Choose %s: ", json_text(key, "description")), *answer;
        if (!status && !(status = cli_ask(cli, question, NULL, &answer, err))) {
            json_t *filled = json_deep_copy(key);
            json_object_set_new(filled, "value", json_string(answer));
            json_array_append_new(answers, filled);
            free(answer);
        }
        free(question);
    }
    json_object_set_new(cluster, "member_config", answers);
    json_decref(remote);
    return status;
}
