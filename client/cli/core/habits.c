/* See habits.h. In the tables, alternatives are separated by commas. */
#include "client/cli/core/habits.h"

#include "client/cli/core/command.h"

#include <ctype.h>
#include <stdcountof.h>
#include <string.h>

#define CREATING "launch,init"
#define EXECUTING "exec,shell"

struct habit {
    const char *places; /* groups or commands */
    const char *words;
    const char *answer;
};

static const struct habit commands[] = {
    /* Docker */
    {"", "run", "launch"},
    {"", "ps", "list"},
    {"", "images", "image list"},
    {"", "rmi", "image delete"},
    {"", "pull", "image copy"},
    {"", "save", "image export"},
    {"", "load", "image import"},
    {"", "search", "image list images:"},
    {"", "inspect,describe,show", "info"},
    {"", "kill", "stop --force"},
    {"", "attach,terminal", "console"},
    {"", "stats", "top"},
    {"", "commit,template", "publish"},
    {"", "volume,volumes", "storage volume"},
    {"", "exposed", "expose list"},
    {"", "events", "monitor"},
    {"", "context", "remote"},
    {"", "login", "remote add"},
    {"", "remove,destroy", "delete"},
    {"", "node,nodes,members,hosts", "cluster list"},
    {"image", "pull", "image copy"},
    {"image", "inspect", "image info"},
    {"image", "save", "image export"},
    {"image", "load", "image import"},
    {"image", "tag", "image alias create"},
    {"network", "inspect", "network show"},
    {"network", "connect", "network attach"},
    {"network", "disconnect", "network detach"},
    {"storage volume", "inspect", "storage volume show"},
    /* Proxmox VE */
    {"", "enter,ssh", "shell"},
    {"", "clone", "copy"},
    {"", "shutdown,halt,poweroff", "stop"},
    {"", "reboot", "restart"},
    {"", "reset", "restart --force"},
    {"", "suspend", "pause"},
    {"", "rollback,revert", "snapshot restore"},
    {"", "listsnapshot,snapshots", "snapshot list"},
    {"", "delsnapshot", "snapshot delete"},
    {"", "set,update", "config set"},
    {"", "vzdump", "backup create"},
    {"", "recover,qmrestore", "backup restore"},
    {"", "ha,ha-manager", "protect"},
    {"cluster", "create,init,bootstrap", "cluster form"},
    {"cluster", "join", "cluster form --join"},
    {"cluster", "nodes,members", "cluster list"},
    {"cluster", "delnode,delete,leave", "cluster remove"},
    {"cluster", "drain,maintenance", "cluster evacuate"},
    {"cluster", "uncordon,undrain", "cluster restore"},
    {"cluster", "status,health", "status"},
    {"cluster", "doctor,check", "doctor"},
    /* words for a task */
    {"", "join", "cluster form --join"},
    {"", "health,check", "doctor"},
    {"", "pool,pools", "storage"},
    {"", "df", "storage info"},
    {"", "user,users", "config trust"},
    {"", "undelete", "backup restore"},
    {"", "restore-file", "backup pull"},
    {"", "unpublish", "unexpose"},
    {"", "failover", "replica promote"},
    {"replica", "restore,recover,failover", "replica promote"},
    {"replica", "add,create", "protect"},
    {"replica", "sync", "replica update"},
};

static const struct habit command_advice[] = {
    {"", "container,instance,vm", "the commands for instances need no such word, as in \"covey list\""},
    {"", "migrate", "to move an instance to another member, use \"covey move INSTANCE --target MEMBER\""},
    {"", "resize", "to grow a root disk, use \"covey config device override INSTANCE root size=SIZE\""},
    {"", "tag,tags",
     "tag an instance with \"covey config set INSTANCE user.tags=TAG\", or an image with \"covey image alias create\""},
    {"", "port,ports", "\"covey list\" shows every port that leads to an instance, and \"covey expose\" opens one"},
    {"", "build", "covey builds no images, but \"covey publish\" turns an instance into one"},
    {"", "compose", "covey reads no Compose files; start each service with \"covey launch\""},
};

static const struct habit flags[] = {
    {CREATING, "--name,--hostname", "the name is the argument after the image"},
    {CREATING, "--rm", "use --ephemeral"},
    {CREATING, "--detach", "an instance always runs in the background"},
    {CREATING, "-i,--interactive,--tty", "use --console, or \"covey shell\" afterwards"},
    {CREATING, "-m,--memory", "use -c limits.memory=SIZE"},
    {CREATING, "--cpus,--cores,--cpu", "use -c limits.cpu=NUMBER"},
    {CREATING, "--disk,--rootfs,--size", "use -d root,size=SIZE"},
    {CREATING, "--restart", "use -c boot.autorestart=true"},
    {CREATING, "--onboot", "use -c boot.autostart=true"},
    {CREATING, "--privileged", "use -c security.privileged=true"},
    {CREATING, "--entrypoint", "use -c oci.entrypoint=COMMAND"},
    {CREATING, "--mount", "use --volume VOLUME:/PATH"},
    {CREATING, "--net,--net0", "use --network"},
    {CREATING ",move,copy", "--node,--host,--member", "use --target"},
    {EXECUTING, "-i,--interactive,--tty", "covey allocates a terminal automatically, as in \"covey exec web -- sh\""},
    {EXECUTING, "-e", "use --env"},
    {EXECUTING, "-u", "use --user"},
    {EXECUTING, "-w,--workdir", "use --cwd"},
    {"list", "-a,--all", "the list always includes stopped instances; --all-projects adds the other projects"},
    {"list", "--filter", "filters are arguments, as in \"covey list status=running\""},
    {"stop,restart", "-t,--time", "use --timeout"},
    {"move", "--online,--live", "a running virtual machine moves live without a flag"},
    {"expose,unexpose", "-p,--publish", "use --port"},
    {"cluster evacuate,cluster restore,replica promote,backup confirm", "-y,--yes", "--force skips the question"},
};

static const char *find(const struct habit *table, size_t count, const char *place, const char *word)
{
    for (size_t i = 0; i < count; i++) {
        if ((str_eq(table[i].places, place) || command_list_has(table[i].places, place)) &&
            command_list_has(table[i].words, word)) {
            return table[i].answer;
        }
    }
    return NULL;
}

const char *habit_command(const char *group, const char *word)
{
    return find(commands, countof(commands), group, word);
}

const char *habit_command_advice(const char *group, const char *word)
{
    return find(command_advice, countof(command_advice), group, word);
}

const char *habit_flag_advice(const struct command *command, const char *flag)
{
    return command != NULL ? find(flags, countof(flags), command->path, flag) : NULL;
}

/* ---- words with another meaning ---- */

static bool is_variable(const char *next)
{
    return *next != '-' && strchr(next, '=') != NULL;
}

static bool is_mount(const char *next)
{
    return strstr(next, ":/") != NULL;
}

static bool is_port_mapping(const char *next)
{
    return isdigit((unsigned char)*next) && strchr(next, ':') != NULL;
}

static bool is_no_device(const char *next)
{
    return strchr(next, ',') == NULL;
}

static bool is_any(const char *next)
{
    return true;
}

static const struct {
    struct habit habit;
    bool (*fits)(const char *next); /* the following word */
} misread[] = {
    {{CREATING, "-e", "-e means --ephemeral; set a variable with --env NAME=VALUE"}, is_variable},
    {{CREATING, "-v", "-v means --verbose; attach a volume with --volume VOLUME:/PATH"}, is_mount},
    {{CREATING, "-p",
      "-p means --profile; forward a port with --publish HOST_PORT:PORT for an OCI image, or with \"covey expose\" "
      "after the launch"},
     is_port_mapping},
    {{CREATING, "-d", "-d means --device; an instance always runs in the background"}, is_no_device},
    {{"snapshot", "rollback,revert", "use \"covey snapshot restore INSTANCE SNAPSHOT\""}, is_any},
    {{"snapshot", "ls", "use \"covey snapshot list INSTANCE\""}, is_any},
    {{"snapshot", "rm,remove", "use \"covey snapshot delete INSTANCE SNAPSHOT\""}, is_any},
    {{"snapshot", "rename", "use \"covey rename INSTANCE/SNAPSHOT INSTANCE/NAME\""}, is_any},
    {{"snapshot", "show", "use \"covey config show INSTANCE/SNAPSHOT\""}, is_any},
    {{"expose", "delete,remove,rm", "\"covey unexpose\" withdraws exposed ports"}, is_any},
};

const char *habit_misread_advice(const char *path, int argc, char *const *argv)
{
    for (int at = 0; at + 1 < argc && !str_eq(argv[at], "--"); at++) {
        /* A word that is no flag is only mistaken for a verb directly after the command. */
        const bool counts = argv[at][0] == '-' || (at > 0 && str_eq(argv[at - 1], path));
        for (size_t i = 0; i < countof(misread) && counts; i++) {
            const char *advice = find(&misread[i].habit, 1, path, argv[at]);
            if (advice != NULL && misread[i].fits(argv[at + 1])) {
                return advice;
            }
        }
    }
    return NULL;
}
