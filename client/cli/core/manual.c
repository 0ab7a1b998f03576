/* See manual.h. */
#include "client/cli/core/manual.h"

#include "client/cli/core/remote.h"
#include "proto/core/cleanup.h"
#include "proto/core/manual_files.h"
#include "proto/core/url.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The manual is needed most when the server is in trouble. */
enum { SERVER_TIMEOUT_MS = 2000 };

/* Finds the address at which the server serves the manual. The caller frees it. */
static int find_address(struct covey_client *client, char **address, struct error *err)
{
    const struct covey_options options = {.timeout_ms = SERVER_TIMEOUT_MS};
    json_t *server = NULL;
    *address = NULL;
    if (client_call_options(client, "Server/GetServer", json_object(), &server, NULL, &options, err) != STATUS_OK) {
        return err->code;
    }
    const json_t *environment = json_object_get(server, "environment");
    const char *found = client_address(client);
    if (strchr(found, '/') != NULL) { /* the path of the local socket */
        found = json_string_value(json_array_get(json_object_get(environment, "addresses"), 0));
    }
    int status = STATUS_OK;
    if (str_empty(found)) {
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "It has no network address; run \"covey config set core.https_address=:8443\"");
    } else {
        *address = xstrdup(found);
    }
    json_decref(server);
    return status;
}

/* NULL if the site is not installed. */
static char *site_file_url(const char *link)
{
    AUTO(free_memory) char *directory = manual_site_directory();
    AUTO(free_memory) char *page = manual_site_link(link);
    return directory != NULL ? xasprintf("file://%s/%s", directory, page) : NULL;
}

/* NULL if the Markdown is not installed. */
static char *markdown_path(const char *link)
{
    AUTO(free_memory) char *directory = manual_markdown_directory();
    return directory != NULL ? xasprintf("%s/%s", directory, link) : NULL;
}

char *cli_manual_location(struct cli *cli, struct covey_client *client, const char *link)
{
    static const struct covey_client *asked;
    static char *address;
    if (str_empty(link)) {
        return NULL;
    }
    if (client != asked) {
        asked = client;
        free(address);
        address = NULL;
        if (client != NULL) {
            (void)find_address(client, &address, ERROR_IGNORED); /* the file is the alternative */
        }
    }
    if (address != NULL) {
        return xasprintf("https://%s" MANUAL_URL_PATH "%s", address, link);
    }
    char *file = markdown_path(link);
    return file != NULL ? file : xasprintf("docs/%s in covey's sources", link);
}

/* Returns the fragment that makes the site search for the words, or "" without words. */
static char *search_fragment(char *const *words, int count)
{
    struct buf fragment = {0};
    for (int i = 0; i < count; i++) {
        buf_puts(&fragment, i == 0 ? "#search=" : "%20");
        url_escape(&fragment, words[i]);
    }
    return buf_take(&fragment);
}

int run_manual(struct cli *cli, struct error *err)
{
    const bool has_remote = cli->argc > 0 && str_eq(strchr(cli->argv[0], ':'), ":");
    AUTO(free_memory) char *search = search_fragment(cli->argv + has_remote, cli->argc - has_remote);
    AUTO(free_memory) char *address = NULL;
    struct covey_client *client = NULL;
    struct error failure = ERROR_INIT;
    if (cli_resolve(cli, has_remote ? cli->argv[0] : NULL, &client, NULL, &failure) == STATUS_OK &&
        find_address(client, &address, &failure) == STATUS_OK) {
        printf("On the server: https://%s" MANUAL_URL_PATH "%s\n", address, search);
    }
    AUTO(free_memory) char *site = site_file_url(MANUAL_FIRST_PAGE);
    AUTO(free_memory) char *markdown = markdown_path(MANUAL_FIRST_PAGE);
    if (site != NULL) {
        printf("On this host:  %s%s\n", site, search);
    }
    if (markdown != NULL) {
        printf("As Markdown:   %s\n", markdown);
    }
    if (address == NULL && site == NULL && markdown == NULL) {
        return error_set(err, failure.code,
                         "The manual is not installed on this host, and the server does not offer it: %s",
                         failure.text);
    }
    if (address == NULL) {
        fprintf(stderr, "Warning: The server does not offer the manual: %s\n", failure.text);
    }
    return STATUS_OK;
}
