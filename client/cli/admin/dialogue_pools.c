/* The questions about a new server's storage pools, and its list of drivers; see dialogue.h. */
#include "client/cli/admin/preseed.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "dialogue.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

void preseed_add_pool(json_t *preseed, const char *name, const char *driver, json_t *config)
{
    json_t *pool =
        json_pack("{s:s,s:s,s:o}", "name", name, "driver", driver, "config", config ? config : json_object());
    json_array_append_new(json_object_get(preseed, "storage_pools"), pool);
    json_object_set_new(json_object_get(preseed_default_profile(preseed), "devices"), "root",
                        json_pack("{s:s,s:s,s:s}", "type", "disk", "path", "/", "pool", name));
}

/* Returns the server's drivers, such as "btrfs, dir". *remote selects remote or local drivers; NULL selects all that
 * can hold instances. */
char *driver_list(const json_t *server, const bool *remote)
{
    struct buf list = {0};
    size_t index;
    const json_t *driver;
    json_array_foreach(json_object_get(json_object_get(server, "environment"), "storage_supported_drivers"), index,
                       driver)
    {
        if (!str_eq(json_text(driver, "Name"), "nfs") && /* the dialogue has no questions about an export */
            (remote ? json_is_true(json_object_get(driver, "Remote")) == *remote
                    : strcmp(json_text(driver, "Name"), "cephfs") != 0))
            buf_printf(&list, "%s%s", list.len ? ", " : "", json_text(driver, "Name"));
    }
    if (!list.len && (!remote || !*remote))
        buf_puts(&list, "dir");
    return buf_take(&list);
}

bool driver_known(const char *list, const char *name)
{
    size_t len = strlen(name);
    for (const char *at = list; len && (at = strstr(at, name)); at++)
        if ((at == list || at[-1] == ' ') && (at[len] == ',' || !at[len]))
            return true;
    return false;
}

static int ask_driver(struct cli *cli, char *list, char **driver, struct error *err)
{
    *driver = NULL;
    if (!strchr(list, ',')) {
        *driver = xstrdup(list);
        return STATUS_OK;
    }
    char *question = xasprintf("Name of the storage backend to use (%s)", list),
         *first = xasprintf("%.*s", (int)strcspn(list, ","), list);
    int status = STATUS_OK;
    for (int tries = 0; !status && tries < CLI_QUESTION_TRIES_MAX; tries++) {
        status = cli_ask_text(cli, question, driver_known(list, "dir") ? "dir" : first, driver, err);
        if (!status && driver_known(list, *driver))
            break;
        if (!status)
            cli_ask_again(NULL);
        free(*driver);
        *driver = NULL;
    }
    free(first);
    free(question);
    return *driver ? STATUS_OK : status ? status : cli_no_answer(err);
}

/* Returns a fifth of the size of the server's file system, limited to between 5 and 30 GiB. */
static int loop_size_gib(const struct cli *cli)
{
    struct statvfs disk;
    uint64_t size = statvfs(cli_state_dir(cli), &disk) ? 0 : (uint64_t)disk.f_blocks * disk.f_frsize / (1u << 30) / 5;
    return size < 5 ? 5 : size > 30 ? 30 : (int)size;
}

/* Accepts "30GiB" or a plain number of GiB, at least 1. */
static int ask_loop_size(struct cli *cli, json_t *config, struct error *err)
{
    char preset[16];
    snprintf(preset, sizeof(preset), "%dGiB", loop_size_gib(cli));
    for (int tries = 0; tries < CLI_QUESTION_TRIES_MAX; tries++) {
        char *answer;
        int64_t size;
        ASK(cli_ask_text(cli, "Size in GiB of the new loop device (1GiB minimum)", preset, &answer, err));
        size_t digits = strspn(answer, "0123456789");
        bool unit = !answer[digits] || strcmp(answer + digits, "GiB") == 0;
        answer[digits] = 0;
        bool good = unit && !parse_i64(answer, 1, INT32_MAX, &size);
        if (good)
            json_object_set_new(config, "size", json_sprintf("%sGiB", answer));
        free(answer);
        if (good)
            return STATUS_OK;
        cli_ask_again("Must be at least 1GiB");
    }
    return cli_no_answer(err);
}

static int ask_block_device(struct cli *cli, json_t *config, struct error *err)
{
    for (int tries = 0; tries < CLI_QUESTION_TRIES_MAX; tries++) {
        char *path;
        struct stat info;
        ASK(cli_ask_text(cli, "Path to the existing block device: ", NULL, &path, err));
        bool good = stat(path, &info) == 0 && S_ISBLK(info.st_mode);
        if (good)
            json_object_set_new(config, "source", json_string(path));
        else
            fprintf(stderr, "Invalid input: %s is not a block device\n\n", path);
        free(path);
        if (good)
            return STATUS_OK;
    }
    return cli_no_answer(err);
}

/* Asks where a pool of this driver stores its data. */
static int ask_driver_keys(struct cli *cli, const char *driver, json_t *config, struct error *err)
{
    bool yes;
    char upper[32], *question, *answer;
    if (strcmp(driver, "dir") == 0)
        return STATUS_OK;
    snprintf(upper, sizeof(upper), "%s", driver);
    for (char *c = upper; *c; c++)
        *c = *c >= 'a' && *c <= 'z' ? (char)(*c - 'a' + 'A') : *c;
    question = xasprintf("Create a new %s pool? (yes/no) [default=yes]: ", upper);
    int status = cli_ask_bool(cli, question, "yes", &yes, err);
    free(question);
    if (status)
        return status;
    if (!yes) {
        question = xasprintf("Name of the existing %s pool or dataset: ", upper);
        status = cli_ask_text(cli, question, NULL, &answer, err);
        free(question);
        if (!status) {
            json_object_set_new(config, "source", json_string(answer));
            free(answer);
        }
        return status;
    }
    ASK(cli_ask_bool(
        cli, "Would you like to use an existing empty block device (e.g. a disk or partition)? (yes/no) [default=no]: ",
        "no", &yes, err));
    return yes ? ask_block_device(cli, config, err) : ask_loop_size(cli, config, err);
}

int ask_pool(struct cli *cli, const json_t *server, enum pool_kind kind, json_t *preseed, struct error *err)
{
    static const char *const questions[] = {
        "Do you want to configure a new storage pool? (yes/no) [default=yes]: ",
        "Do you want to configure a new local storage pool? (yes/no) [default=yes]: ",
        "Do you want to configure a new remote storage pool? (yes/no) [default=no]: "};
    bool yes, remote = kind == POOL_REMOTE;
    char *driver = NULL, *name = NULL;
    ASK(cli_ask_bool(cli, questions[kind], remote ? "no" : "yes", &yes, err));
    if (!yes)
        return STATUS_OK;
    char *list = driver_list(server, kind == POOL_ANY ? NULL : &remote);
    json_t *config = json_object();
    int status = *list ? STATUS_OK : error_set(err, STATUS_FAILED_PRECONDITION, "No remote storage backends available");
    if (!status && kind == POOL_ANY)
        status = cli_ask_text(cli, "Name of the new storage pool", "default", &name, err);
    if (!status)
        status = ask_driver(cli, list, &driver, err);
    if (!status)
        status = ask_driver_keys(cli, driver, config, err);
    if (!status)
        preseed_add_pool(preseed, name ? name : remote ? "remote" : "local", driver, json_incref(config));
    json_decref(config);
    free(list);
    free(driver);
    free(name);
    return status;
}
