/* Usage: covey-acme-http THUMBPRINT MILLISECONDS, with a listening socket as descriptor 3. See README.md. */
#include "server/model/keys/acme_rules.h"

#include <grp.h>
#include <microhttpd.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

enum { LISTEN_FD = 3, NOBODY = 65534, CONNECTIONS_MAX = 256, CONNECTIONS_PER_CLIENT_MAX = 64, SILENCE_S_MAX = 5 };

static enum MHD_Result answer(void *thumbprint, struct MHD_Connection *connection, const char *path, const char *verb,
                              const char *version, const char *data, size_t *size, void **state)
{
    static const char prefix[] = "/.well-known/acme-challenge/";
    const bool found = str_eq(verb, "GET") && str_prefix(path, prefix) && acme_token_valid(path + strlen(prefix));
    char *text = found ? xasprintf("%s.%s", path + strlen(prefix), (const char *)thumbprint) : xstrdup("not found\n");
    struct MHD_Response *response = MHD_create_response_from_buffer(strlen(text), text, MHD_RESPMEM_MUST_COPY);
    free(text);
    if (response == NULL || MHD_add_response_header(response, "Content-Type", "text/plain") != MHD_YES) {
        core_oom();
    }
    const enum MHD_Result result = MHD_queue_response(connection, found ? MHD_HTTP_OK : MHD_HTTP_NOT_FOUND, response);
    MHD_destroy_response(response);
    return result;
}

static bool drop_privileges(void)
{
    return prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0 &&
           (geteuid() != 0 || (setgroups(0, NULL) == 0 && setgid(NOBODY) == 0 && setuid(NOBODY) == 0));
}

int main(int argc, char **argv)
{
    int64_t duration_ms = 0;
    if (argc != 3 || !acme_token_valid(argv[1]) || parse_i64(argv[2], 1, INT32_MAX, &duration_ms) != 0) {
        fprintf(stderr, "covey-acme-http is started by coveyd\n");
        return 2;
    }
    if (!drop_privileges()) {
        perror("covey-acme-http: cannot drop privileges");
        return 1;
    }
    struct MHD_Daemon *server = MHD_start_daemon(
        MHD_USE_AUTO_INTERNAL_THREAD | MHD_USE_ITC, 0, NULL, NULL, answer, argv[1], MHD_OPTION_LISTEN_SOCKET, LISTEN_FD,
        MHD_OPTION_CONNECTION_LIMIT, (unsigned)CONNECTIONS_MAX, MHD_OPTION_PER_IP_CONNECTION_LIMIT,
        (unsigned)CONNECTIONS_PER_CLIENT_MAX, MHD_OPTION_CONNECTION_TIMEOUT, (unsigned)SILENCE_S_MAX, MHD_OPTION_END);
    if (server == NULL) {
        fprintf(stderr, "covey-acme-http: cannot start the HTTP server\n");
        return 1;
    }
    const int ready = poll(&(struct pollfd){.fd = STDIN_FILENO, .events = POLLIN}, 1, (int)duration_ms);
    MHD_stop_daemon(server);
    return ready < 0;
}
