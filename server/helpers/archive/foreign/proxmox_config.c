/* See proxmox_config.h. A line is "KEY: VALUE", or "KEY = VALUE" for the keys of LXC. Proxmox VE skips any other line,
 * and one with an invalid value, so its guest has run without them. */
#include "proxmox_config.h"

#include "ovf.h"
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum {
    INDEX_MAX = 255,
    DESCRIPTION_BYTES_MAX = 32 << 10, /* Proxmox VE allows 8,192 characters */
    NAMED_LINES_MAX = 16,             /* the note counts the other skipped lines */
    NAMED_LINE_BYTES = 32,            /* at most its first word is shown, because the rest may be a secret */
};
#define NUMBER_MAX 0x1p60
#define BYTE_ORDER_MARK "\xef\xbb\xbf"
#define LOWER_CASE "abcdefghijklmnopqrstuvwxyz"
#define DIGITS "0123456789"
#define SPACES " \t\r"
#define KEY_CHARACTERS LOWER_CASE "ABCDEFGHIJKLMNOPQRSTUVWXYZ" DIGITS "_.-"

static char *trim(char *text)
{
    size_t length = strlen(text);
    while (length > 0 && strchr(SPACES, text[length - 1]) != NULL) {
        text[--length] = '\0';
    }
    return text + strspn(text, SPACES);
}

/* The text is percent-encoded. */
static void add_description(const char *line, struct buf *description)
{
    for (const char *c = line; *c != '\0'; c++) {
        uint8_t byte = (uint8_t)*c;
        if (*c == '%' && isxdigit((unsigned char)c[1]) && isxdigit((unsigned char)c[2])) {
            const char digits[] = {(char)tolower((unsigned char)c[1]), (char)tolower((unsigned char)c[2]), '\0'};
            c += hex_decode(digits, &byte, 1) == 0 ? 2 : 0;
        }
        buf_add(description, &byte, 1);
    }
    buf_puts(description, "\n");
}

/* A value with more parts is a text with commas, and has no options. */
static void split_options(struct proxmox_setting *setting, struct arena *arena)
{
    size_t count = 1;
    for (const char *c = setting->value; (c = strchr(c, ',')) != NULL; c++) {
        count++;
    }
    if (count > PROXMOX_OPTIONS_MAX) {
        return;
    }
    setting->options = arena_alloc(arena, count * sizeof *setting->options);
    char *rest = arena_strdup(arena, setting->value);
    for (char *part; (part = strsep(&rest, ",")) != NULL;) {
        const size_t length = strspn(part, KEY_CHARACTERS);
        if (part[strspn(part, SPACES)] == '\0') {
            continue;
        }
        setting->options[setting->option_count++] =
            part[length] == '=' ? (struct proxmox_option){arena_strndup(arena, part, length), part + length + 1, false}
                                : (struct proxmox_option){"", part, false};
    }
}

/* ---- valid lines ---- */

bool proxmox_config__parse_number(const char *text, int64_t unit, int64_t *out)
{
    char *end = NULL;
    const double number = strtod(text, &end) * (double)unit;
    if (end == text || *end != '\0' || text[strspn(text, DIGITS ".eE+-")] != '\0' || number < 0 ||
        number > NUMBER_MAX) {
        return false;
    }
    *out = (int64_t)(number + 0x1p-1);
    return true;
}

bool proxmox_config__parse_size(const char *text, int64_t *out)
{
    static const char units[] = "KMGT";
    const size_t length = strspn(text, DIGITS ".");
    const char *unit = text[length] != '\0' && text[length + 1] == '\0' ? strchr(units, text[length]) : NULL;
    char *number = xasprintf("%.*s", (int)(unit != NULL ? length : strlen(text)), text);
    const bool is_valid =
        proxmox_config__parse_number(number, unit != NULL ? INT64_C(1024) << 10 * (unit - units) : 1, out);
    free(number);
    return is_valid;
}

static bool is_among(const char *word, const char *const *words)
{
    while (*words != NULL && !str_eq(*words, word)) {
        words++;
    }
    return *words != NULL;
}

static bool is_number(const char *text)
{
    enum { LARGEST_UNIT = 8000000 };
    int64_t unused = 0;
    return proxmox_config__parse_number(text, LARGEST_UNIT, &unused);
}

static bool is_valid_option(const char *key, const struct proxmox_option *option)
{
    static const char *const of_nics[] = {"tag", "mtu", "rate", NULL};
    static const char *const of_drives[] = {"mbps", "mbps_rd", "mbps_wr", "iops", "iops_rd", "iops_wr", NULL};
    int64_t size = 0;
    bool on = false;
    if (str_eq(key, "memory") || str_eq(key, "startup")) {
        return is_number(option->value);
    }
    if (proxmox_config__index(key, "net") >= 0) {
        return strchr(SPACES, option->value[0]) == NULL && /* this includes an empty value */
               (!is_among(option->name, of_nics) || is_number(option->value)) &&
               (!str_eq(option->name, "link_down") || parse_bool(option->value, &on) == 0);
    }
    if (str_eq(key, "rootfs") || proxmox_config__index(key, "mp") >= 0) {
        return !str_eq(option->name, "size") || proxmox_config__parse_size(option->value, &size);
    }
    return !is_among(option->name, of_drives) || is_number(option->value);
}

/* Checks the values that the import converts. Proxmox VE knows the type of every setting. */
static bool is_valid_setting(const struct proxmox_setting *setting)
{
    static const char *const numbers[] = {"cores", "cpulimit", "smp", "sockets", "swap", "vcpus", NULL};
    static const char *const switches[] = {"localtime", "onboot", "protection", "unprivileged", NULL};
    bool on = false;
    if (is_among(setting->key, numbers)) {
        return is_number(setting->value);
    }
    if (is_among(setting->key, switches)) {
        return parse_bool(setting->value, &on) == 0;
    }
    for (size_t i = 0; i < setting->option_count; i++) {
        if (!is_valid_option(setting->key, &setting->options[i])) {
            return false;
        }
    }
    return true;
}

static bool is_of_lxc(const char *key)
{
    return str_prefix(key, "lxc.");
}

/* `line` has no white space at its end. */
static bool parse_setting(char *line, struct arena *arena, struct proxmox_setting *out)
{
    const size_t length = strspn(line, is_of_lxc(line) ? LOWER_CASE DIGITS "_.-" : LOWER_CASE DIGITS "_-");
    char *equals = line + length + strspn(line + length, SPACES);
    char *separator = is_of_lxc(line) && *equals == '=' ? equals : line + length;
    const bool is_separated = *separator == ':' || (*separator == '=' && is_of_lxc(line));
    if (!islower((unsigned char)*line) || !is_separated || strchr(line, '\r') != NULL ||
        !utf8_valid(line, strlen(line))) {
        return false;
    }
    *out = (struct proxmox_setting){.key = ovf__printable(arena_strndup(arena, line, length), arena),
                                    .value = trim(separator + 1)};
    split_options(out, arena);
    return is_of_lxc(line) || (*out->value != '\0' && is_valid_setting(out));
}

/* ---- the file ---- */

/* The last line of a key counts, but LXC reads all of its own. */
static int add_setting(struct proxmox_setting setting, struct proxmox_config *out, struct error *err)
{
    if (str_eq(setting.key, "cdrom")) {
        setting.key = "ide2";
    } else if (str_eq(setting.key, "smp") && proxmox_config__find(out, "sockets") == NULL) {
        setting.key = "sockets";
    }
    struct proxmox_setting *place = is_of_lxc(setting.key) ? NULL : proxmox_config__find(out, setting.key);
    if (place == NULL && out->count == PROXMOX_SETTINGS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup's configuration has more than %d settings",
                         PROXMOX_SETTINGS_MAX);
    }
    if (place == NULL) {
        out->settings = arena_grow(out->arena, out->settings, out->count, sizeof *out->settings);
        place = &out->settings[out->count++];
    }
    *place = setting;
    return STATUS_OK;
}

static int read_line(char *line, size_t number, struct buf *description, struct proxmox_config *out, struct error *err)
{
    struct proxmox_setting setting;
    if (*line == '\0' || str_prefix(line, "#qmdump#") || str_prefix(line, "#vzdump#")) { /* the disks' storage */
        return STATUS_OK;
    }
    if (*line == '#' || str_prefix(line, "description:")) {
        add_description(*line == '#' ? line + 1 : trim(line + strlen("description:")), description);
        return STATUS_OK;
    }
    if (parse_setting(line, out->arena, &setting)) {
        return add_setting(setting, out, err);
    }
    out->skipped = arena_grow(out->arena, out->skipped, out->skipped_count, sizeof *out->skipped);
    out->skipped[out->skipped_count++] = (struct proxmox_line){number, line};
    return STATUS_OK;
}

static void keep_description(const struct buf *text, struct proxmox_config *out)
{
    if (text->len == 0) {
        return;
    }
    if (text->len <= DESCRIPTION_BYTES_MAX && utf8_valid(text->data, text->len)) {
        out->description = arena_strndup(out->arena, text->data, text->len - 1);
        return;
    }
    out->settings = arena_grow(out->arena, out->settings, out->count, sizeof *out->settings);
    out->settings[out->count++] = (struct proxmox_setting){.key = "description", .value = ""}; /* it stays unused */
}

int proxmox_config__read(const char *text, struct arena *arena, struct proxmox_config *out, struct error *err)
{
    struct buf description = {0};
    char *rest = arena_strdup(arena, text);
    int status = STATUS_OK;
    *out = (struct proxmox_config){.arena = arena, .description = ""};
    if (str_prefix(rest, BYTE_ORDER_MARK)) {
        rest += strlen(BYTE_ORDER_MARK);
    }
    for (size_t number = 1; status == STATUS_OK && rest != NULL; number++) {
        char *line = strsep(&rest, "\n");
        trim(line);
        if (*line == '[' && line[strlen(line) - 1] == ']') { /* the first section */
            break;
        }
        status = read_line(line, number, &description, out, err);
    }
    keep_description(&description, out);
    buf_free(&description);
    return status;
}

struct proxmox_setting *proxmox_config__find(const struct proxmox_config *config, const char *key)
{
    for (size_t i = config->count; i > 0; i--) {
        if (str_eq(config->settings[i - 1].key, key)) {
            return &config->settings[i - 1];
        }
    }
    return NULL;
}

int proxmox_config__index(const char *key, const char *prefix)
{
    int64_t index = 0;
    return str_prefix(key, prefix) && isdigit((unsigned char)key[strlen(prefix)]) &&
                   parse_i64(key + strlen(prefix), 0, INDEX_MAX, &index) == 0
               ? (int)index
               : -1;
}

const char *proxmox_setting__value(struct proxmox_setting *setting)
{
    if (setting == NULL) {
        return NULL;
    }
    setting->use = PROXMOX_USED;
    return setting->value;
}

const char *proxmox_setting__option(struct proxmox_setting *setting, const char *name)
{
    if (setting == NULL || setting->option_count == 0) {
        return NULL;
    }
    setting->use = setting->use == PROXMOX_USED ? PROXMOX_USED : PROXMOX_OPTIONS_USED;
    for (size_t i = 0; i < setting->option_count; i++) {
        if (str_eq(setting->options[i].name, name)) {
            setting->options[i].used = true;
            return setting->options[i].value;
        }
    }
    return NULL;
}

const char *proxmox_setting__main_option(struct proxmox_setting *setting, const char *name)
{
    const char *value = proxmox_setting__option(setting, "");
    return value != NULL ? value : proxmox_setting__option(setting, name);
}

/* Whether the setting is the first unused one with its key. */
static bool begins_unused_key(const struct proxmox_config *config, size_t index)
{
    for (size_t i = 0; i < index; i++) {
        if (config->settings[i].use == PROXMOX_UNUSED && str_eq(config->settings[i].key, config->settings[index].key)) {
            return false;
        }
    }
    return config->settings[index].use == PROXMOX_UNUSED;
}

const char *proxmox_config__list_unused(const struct proxmox_config *config)
{
    struct buf list = {0};
    for (size_t i = 0; i < config->count; i++) {
        const struct proxmox_setting *setting = &config->settings[i];
        if (begins_unused_key(config, i)) {
            buf_printf(&list, ", %s", setting->key);
        }
        for (size_t k = 0; setting->use == PROXMOX_OPTIONS_USED && k < setting->option_count; k++) {
            const struct proxmox_option *option = &setting->options[k];
            if (!option->used) {
                buf_printf(&list, ", %s.%s", setting->key,
                           ovf__printable(*option->name != '\0' ? option->name : option->value, config->arena));
            }
        }
    }
    const char *text = list.len > 0 ? arena_strdup(config->arena, list.data + strlen(", ")) : "";
    buf_free(&list);
    return text;
}

const char *proxmox_config__list_skipped(const struct proxmox_config *config)
{
    const char *list = "";
    for (size_t i = 0; i < config->skipped_count && i < NAMED_LINES_MAX; i++) {
        const char *text = config->skipped[i].text + strspn(config->skipped[i].text, SPACES);
        const size_t length = strcspn(text, SPACES ":=");
        const char *word = arena_strndup(config->arena, text, length < NAMED_LINE_BYTES ? length : NAMED_LINE_BYTES);
        list = arena_printf(config->arena, "%s%s%zu (%s)", list, i > 0 ? ", " : "", config->skipped[i].number,
                            ovf__printable(word, config->arena));
    }
    return config->skipped_count > NAMED_LINES_MAX
               ? arena_printf(config->arena, "%s and %zu more", list, config->skipped_count - NAMED_LINES_MAX)
               : list;
}

/* ---- the firewall's file ---- */

static bool turns_firewall_on(char *line)
{
    const char *key = trim(strsep(&line, ":"));
    return line != NULL && strcasecmp(key, "enable") == 0 && !str_eq(trim(line), "0");
}

enum proxmox_firewall proxmox_firewall__read(const char *text, size_t length)
{
    char *copy = xasprintf("%.*s", (int)length, length > 0 ? text : ""), *rest = copy;
    const char *section = "";
    enum proxmox_firewall found = PROXMOX_FIREWALL_NONE;
    for (char *line; found != PROXMOX_FIREWALL_ON && (line = strsep(&rest, "\n")) != NULL;) {
        line = trim(strsep(&line, "#"));
        if (*line == '[') {
            section = line;
        } else if (strcasecmp(section, "[rules]") == 0 && *line != '\0') {
            found = PROXMOX_FIREWALL_OFF;
        } else if (strcasecmp(section, "[options]") == 0 && turns_firewall_on(line)) {
            found = PROXMOX_FIREWALL_ON;
        }
    }
    free(copy);
    return found;
}
