/* Reads the container's seccomp policy, as server/agent/lxc/seccomp.c writes it for liblxc, for a program that starts
 * outside the container and continues inside. Intercepted calls are left to the kernel, because liblxc's monitor, which
 * would forward them, is waiting for the current call. */
#include "server/helpers/common/command.h"
#include "syscalls.h"
#include <errno.h>
#include <seccomp.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/utsname.h>

enum { POLICY_BYTES_MAX = 1 << 20, ARGUMENTS = 6, WORD_BYTES = 32 };

/* A section applies if it is for all architectures or for this one. */
static bool section_counts(const char *line)
{
    struct utsname host;
    char name[WORD_BYTES];
    snprintf(name, sizeof name, "%.*s", (int)strcspn(line + 1, "]"), line + 1);
    return strcasecmp(name, "all") == 0 || uname(&host) != 0 || strcasecmp(name, host.machine) == 0 ||
           (strcasecmp(name, "arm64") == 0 && str_eq(host.machine, "aarch64"));
}

/* Parses the text after a call's name, such as "errno 38 […]". Returns false for an unknown action. */
static bool read_action(const char *text, uint32_t usual, uint32_t *out)
{
    char word[WORD_BYTES] = "";
    int number = 0;
    const int words = sscanf(text, "%31[a-z] %i", word, &number);
    *out = str_eq(word, "errno")  ? SCMP_ACT_ERRNO((uint32_t)number)
           : str_eq(word, "kill") ? SCMP_ACT_KILL
           : str_eq(word, "trap") ? SCMP_ACT_TRAP
           : words < 1            ? usual
                                  : SCMP_ACT_ALLOW;
    return words < 1 || str_eq(word, "allow") || str_eq(word, "notify") || *out != SCMP_ACT_ALLOW;
}

/* Parses "[0,5,SCMP_CMP_EQ][1,8,SCMP_CMP_MASKED_EQ,8]". Returns -1 if the text is invalid. */
static int read_arguments(const char *text, struct scmp_arg_cmp out[ARGUMENTS])
{
    static const struct {
        const char *name, *sign;
        enum scmp_compare compare;
    } kinds[] = {{"SCMP_CMP_NE", "!=", SCMP_CMP_NE},
                 {"SCMP_CMP_LT", "<", SCMP_CMP_LT},
                 {"SCMP_CMP_LE", "<=", SCMP_CMP_LE},
                 {"SCMP_CMP_EQ", "==", SCMP_CMP_EQ},
                 {"SCMP_CMP_GE", ">=", SCMP_CMP_GE},
                 {"SCMP_CMP_GT", ">", SCMP_CMP_GT},
                 {"SCMP_CMP_MASKED_EQ", "&=", SCMP_CMP_MASKED_EQ}};
    int count = 0;
    for (const char *at = strchr(text, '['); at != NULL; at = strchr(at + 1, '[')) {
        char value[WORD_BYTES], word[WORD_BYTES], mask[WORD_BYTES] = "0";
        unsigned index = 0;
        if (count == ARGUMENTS || sscanf(at, "[%u,%31[^,],%31[^],],%31[^]]", &index, value, word, mask) < 3 ||
            index >= ARGUMENTS) {
            return -1;
        }
        size_t kind = 0;
        while (kind < countof(kinds) && !str_eq(word, kinds[kind].name) && !str_eq(word, kinds[kind].sign)) {
            kind++;
        }
        if (kind == countof(kinds)) {
            return -1;
        }
        const uint64_t number = strtoull(value, NULL, 0), bits = strtoull(mask, NULL, 0);
        const bool masked = kinds[kind].compare == SCMP_CMP_MASKED_EQ;
        out[count++] = (struct scmp_arg_cmp){index, kinds[kind].compare, masked ? bits : number, masked ? number : 0};
    }
    return count;
}

static bool add_line(scmp_filter_ctx filter, char *line, uint32_t usual, uint32_t otherwise)
{
    struct scmp_arg_cmp arguments[ARGUMENTS];
    uint32_t action = 0;
    if (str_eq(line, "reject_force_umount")) {
        return seccomp_rule_add(filter, SCMP_ACT_ERRNO(EACCES), SCMP_SYS(umount2), 1,
                                SCMP_A1(SCMP_CMP_MASKED_EQ, MNT_FORCE, MNT_FORCE)) == 0;
    }
    char *rest = line + strcspn(line, " [");
    const int count = read_arguments(rest, arguments);
    if (count < 0 || !read_action(rest + strspn(rest, " "), usual, &action)) {
        return false;
    }
    *rest = '\0';
    const int number = seccomp_syscall_resolve_name(line);
    return action == otherwise || number == __NR_SCMP_ERROR || /* this architecture has no such call */
           seccomp_rule_add_array(filter, action, number, (unsigned)count, arguments) == 0;
}

static bool add_all(scmp_filter_ctx filter, char *lines, uint32_t usual, uint32_t otherwise)
{
    bool counts = true;
    char *save = NULL;
    for (char *line = strtok_r(lines, "\n", &save); line != NULL; line = strtok_r(NULL, "\n", &save)) {
        if (*line == '[') {
            counts = section_counts(line);
        } else if (*line != '#' && counts && !add_line(filter, line, usual, otherwise)) {
            return false;
        }
    }
    return true;
}

void *syscall_policy_read(const char *path)
{
    struct buf text = {0};
    if (file_read(path, POLICY_BYTES_MAX, &text, ERROR_IGNORED) != STATUS_OK || text.data == NULL) {
        buf_free(&text);
        return NULL;
    }
    const bool allows = str_prefix(text.data, "2\nallowlist\n");
    const uint32_t otherwise = allows ? SCMP_ACT_KILL : SCMP_ACT_ALLOW, usual = allows ? SCMP_ACT_ALLOW : SCMP_ACT_KILL;
    scmp_filter_ctx filter = allows || str_prefix(text.data, "2\ndenylist\n") ? seccomp_init(otherwise) : NULL;
    char *lines = filter != NULL ? strchr(text.data + 2, '\n') + 1 : NULL;
    /* Calls of other architectures, such as 32-bit ones on x86_64, are refused, because their sections are not read. */
    if (filter != NULL && (seccomp_attr_set(filter, SCMP_FLTATR_CTL_NNP, 0) < 0 ||
                           seccomp_attr_set(filter, SCMP_FLTATR_ACT_BADARCH, SCMP_ACT_ERRNO(ENOSYS)) < 0 ||
                           !add_all(filter, lines, usual, otherwise))) {
        seccomp_release(filter);
        filter = NULL;
    }
    buf_free(&text);
    return filter;
}
