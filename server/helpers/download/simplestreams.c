/* The simplestreams protocol of the public image servers. streams/v1/index.json names the product lists, a product has
 * versions, and a version has files. */
#include "download.h"
#include "proto/core/json_text.h"
#include "proto/core/url.h"
#include "server/model/instances/instance_type.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { LISTS_MAX = 32 };
#define IMAGE_BYTES_MAX (INT64_C(64) << 30)

/* ---- choosing an image; pure ---- */

struct image_candidate {
    const json_t *product, *version, *meta, *root;
    const char *serial, *fingerprint;
    bool machine;
    size_t preference; /* the rank of its architecture; lower is better */
};

static const json_t *item_of(const json_t *items, const char *const *types)
{
    const char *key;
    json_t *item;
    for (; *types != NULL; types++) {
        json_object_foreach((json_t *)(uintptr_t)items, key, item)
        {
            if (strcmp(json_text(item, "ftype"), *types) == 0) {
                return item;
            }
        }
    }
    return NULL;
}

/* The scripts that write these lists also give sizes as floats or strings. Returns 0 if there is none. */
static int64_t size_of(const json_t *item)
{
    const json_t *size = json_object_get(item, "size");
    const double bytes = json_is_string(size) ? strtod(json_string_value(size), NULL) : json_number_value(size);
    return bytes > 0 && bytes < 0x1p61 ? (int64_t)bytes : 0;
}

/* The forms in which a version offers its image, in order of preference. A squashfs is smaller than a tar archive. */
static const struct image_form {
    const char *root; /* the type of the second file; NULL for an image in one file */
    const char *hash; /* the field of the first file that has the fingerprint */
    bool machine;
} forms[] = {
    {"squashfs", "combined_squashfs_sha256"},
    {"root.tar.xz", "combined_rootxz_sha256"},
    {"root.tar.xz", "combined_sha256"},
    {NULL, "sha256"},
    {"disk-kvm.img", "combined_disk-kvm-img_sha256", true},
    {"uefi1.img", "combined_uefi1-img_sha256", true},
    {"disk1.img", "combined_disk1-img_sha256", true},
};

static bool find_files(const json_t *version, const struct image_form *form, struct image_candidate *out)
{
    static const char *const whole[] = {"lxd_combined.tar.gz", "incus_combined.tar.gz", NULL}, *const split[] = {
                                                                                                   "lxd.tar.xz",
                                                                                                   "incus.tar.xz",
                                                                                                   NULL};
    const json_t *items = json_object_get(version, "items");
    out->version = version;
    out->machine = form->machine;
    out->meta = item_of(items, form->root != NULL ? split : whole);
    out->root = item_of(items, (const char *const[]){form->root, NULL});
    out->fingerprint = json_text(out->meta, form->hash);
    return strlen(out->fingerprint) == 64 && strspn(out->fingerprint, "0123456789abcdef") == 64 &&
           *json_text(out->meta, "path") != '\0' && size_of(out->meta) > 0 &&
           (form->root == NULL || (size_of(out->root) > 0 && *json_text(out->root, "path") != '\0'));
}

/* Returns the next name of a list such as "a,b" or "a, b" and its length, or NULL at the end. */
static const char *next_alias(const char **list, size_t *len)
{
    const char *alias = *list + strspn(*list, ", ");
    *len = strcspn(alias, ",");
    *list = alias + *len;
    while (*len > 0 && alias[*len - 1] == ' ') {
        (*len)--;
    }
    return *len > 0 ? alias : NULL;
}

static bool same_name(const char *alias, size_t len, const char *wanted)
{
    return strlen(wanted) == len && strncmp(alias, wanted, len) == 0;
}

/* Matches "22.04" and "ubuntu/22.04", each optionally with "/ARCHITECTURE". The first part may be omitted on Ubuntu's
 * own server. */
static bool has_alias(const json_t *product, const char *wanted, const char *server)
{
    const char *architecture = json_text(product, "arch"), *end = strrchr(wanted, '/');
    const bool ubuntu = strstr(server, "://cloud-images.ubuntu.com") != NULL;
    const char *list = json_text(product, "aliases");
    size_t len = 0;
    for (const char *alias = next_alias(&list, &len); alias != NULL; alias = next_alias(&list, &len)) {
        const size_t skip = ubuntu && len > 7 && strncmp(alias, "ubuntu/", 7) == 0 ? 7 : 0;
        if (same_name(alias, len, wanted) || same_name(alias + skip, len - skip, wanted)) {
            return true;
        }
        if (end != NULL && strcmp(end + 1, architecture) == 0) {
            const size_t short_len = (size_t)(end - wanted);
            if ((len == short_len && strncmp(alias, wanted, len) == 0) ||
                (len - skip == short_len && strncmp(alias + skip, wanted, short_len) == 0)) {
                return true;
            }
        }
    }
    return false;
}

static size_t preference_of(const json_t *wish, const char *architecture)
{
    const int id = architecture_id(architecture);
    size_t i;
    json_t *name;
    json_array_foreach(json_object_get(wish, "architectures"), i, name)
    {
        if (id != 0 && architecture_id(json_string_value(name)) == id) {
            return i;
        }
    }
    return SIZE_MAX;
}

/* After the date, runs of digits are compared as numbers. "20240131.10" is newer than "20240131.9", and
 * "20240131_10:05" is newer than "20240131_9:30" and "20240131_09:30". */
static bool is_newer(const char *a, const char *b)
{
    enum { DATE_LENGTH = 8 };
    const int by_date = strncmp(a, b, DATE_LENGTH);
    if (by_date != 0 || strlen(a) < DATE_LENGTH) {
        return by_date > 0;
    }
    while (*a != '\0' && *b != '\0') {
        char *a_end = (char *)a + 1, *b_end = (char *)b + 1;
        const bool numbers = *a >= '0' && *a <= '9' && *b >= '0' && *b <= '9';
        const unsigned long long x = numbers ? strtoull(a, &a_end, 10) : (unsigned char)*a;
        const unsigned long long y = numbers ? strtoull(b, &b_end, 10) : (unsigned char)*b;
        if (x != y) {
            return x > y;
        }
        a = a_end;
        b = b_end;
    }
    return *a != '\0';
}

static bool is_better(const struct image_candidate *a, const struct image_candidate *b)
{
    return b->product == NULL || a->preference < b->preference ||
           (a->preference == b->preference && is_newer(a->serial, b->serial));
}

static void set_property(json_t *properties, const char *key, const char *value)
{
    if (*value != '\0') {
        json_object_set_new(properties, key, json_string(value));
    }
}

/* Copies the image's requirements on its host, under the names that Incus's and LXD's servers use. */
static void set_requirements(json_t *properties, const json_t *product)
{
    static const char *const fields[] = {"requirements", "lxd_requirements"};
    for (size_t i = 0; i < countof(fields); i++) {
        const char *name = NULL;
        json_t *value = NULL;
        json_object_foreach(json_object_get(product, fields[i]), name, value)
        {
            char *key = xasprintf("requirements.%s", name);
            set_property(properties, key, json_is_string(value) ? json_string_value(value) : "");
            free(key);
        }
    }
}

/* Parses serials such as "20240131_07:42", "20240131_0742" and "20240131.1". */
static int64_t date_of(const char *serial)
{
    struct tm when = {0};
    struct tm clock = {0};
    const char *rest = strspn(serial, "0123456789") >= 8 ? strptime(serial, "%Y%m%d", &when) : NULL;
    if (rest == NULL) {
        return 0;
    }
    if (strptime(rest, "_%H:%M", &clock) != NULL || strptime(rest, "_%H%M", &clock) != NULL) {
        when.tm_hour = clock.tm_hour;
        when.tm_min = clock.tm_min;
    }
    const time_t seconds = timegm(&when);
    return seconds > 0 ? (int64_t)seconds : 0;
}

static json_t *describe_image(const struct image_candidate *in)
{
    const json_t *product = in->product;
    const char *label = json_text(in->version, "label"), *variant = json_text(product, "variant"),
               *path = json_text(in->meta, "path");
    const char *name = strrchr(path, '/');
    struct buf description = {0};
    json_t *properties = json_object(), *files = json_array();
    buf_printf(&description, "%s %s", json_text(product, "os"), json_text(product, "release_title"));
    if (*label != '\0') {
        buf_printf(&description, " (%s)", label);
    }
    if (*variant != '\0') {
        buf_printf(&description, " (%s)", variant);
    }
    static const char *const same[] = {"os", "release", "version", "variant"};
    for (size_t i = 0; i < countof(same); i++) {
        set_property(properties, same[i], json_text(product, same[i]));
    }
    set_property(properties, "architecture", json_text(product, "arch"));
    set_requirements(properties, product);
    set_property(properties, "label", label);
    set_property(properties, "serial", in->serial);
    set_property(properties, "description", description.data);
    set_property(properties, "type", in->root != NULL ? json_text(in->root, "ftype") : "tar.gz");
    json_array_append_new(files, json_pack("{s:s, s:I}", "url", path, "size", (json_int_t)size_of(in->meta)));
    if (in->root != NULL) {
        json_array_append_new(
            files, json_pack("{s:s, s:I}", "url", json_text(in->root, "path"), "size", (json_int_t)size_of(in->root)));
    }
    buf_free(&description);
    const json_int_t size = size_of(in->meta), root_size = in->root != NULL ? size_of(in->root) : 0;
    return json_pack("{s:s, s:s, s:s, s:I, s:s, s:I, s:i, s:o, s:o}", "type",
                     instance_type_name(in->machine ? INSTANCE_TYPE_MACHINE : INSTANCE_TYPE_CONTAINER), "fingerprint",
                     in->fingerprint, "architecture", architecture_name(architecture_id(json_text(product, "arch"))),
                     "size", size + root_size, "filename", name != NULL ? name + 1 : path, "created_at",
                     (json_int_t)date_of(in->serial), "expires_at", 0, "properties", properties, "files", files);
}

/* Replaces `best` with the product's newest image of this type whose fingerprint begins with `prefix`, if that is
 * better. */
static void find_newest(const json_t *product, bool machine, const char *prefix, size_t preference,
                        struct image_candidate *best)
{
    const char *serial;
    json_t *version;
    json_object_foreach(json_object_get(product, "versions"), serial, version)
    {
        for (size_t i = 0; i < countof(forms); i++) {
            struct image_candidate one = {.product = product, .serial = serial, .preference = preference};
            if (forms[i].machine == machine && find_files(version, &forms[i], &one) &&
                str_prefix(one.fingerprint, prefix) && is_better(&one, best)) {
                *best = one;
            }
        }
    }
}

/* With `by_alias` unset, only a fingerprint matches. */
static json_t *choose_of_type(const json_t *products, const json_t *wish, bool machine, bool by_alias)
{
    const char *wanted = json_text(wish, "alias"), *id;
    const size_t len = strlen(wanted);
    const bool maybe_hash = len >= 6 && len <= 64 && strspn(wanted, "0123456789abcdef") == len;
    struct image_candidate best = {0};
    json_t *product;
    json_object_foreach(json_object_get(products, "products"), id, product)
    {
        const size_t preference = preference_of(wish, json_text(product, "arch"));
        const bool called = by_alias && has_alias(product, wanted, json_text(wish, "server"));
        if (preference != SIZE_MAX && (called || maybe_hash)) {
            find_newest(product, machine, called ? "" : wanted, preference, &best);
        }
    }
    return best.product != NULL ? describe_image(&best) : NULL;
}

/* An alias names a container's image unless a machine's is requested. A fingerprint names an image of either type. */
json_t *streams_choose(const json_t *products, const json_t *wish)
{
    const bool machine = instance_type_is_machine(json_text(wish, "type"));
    json_t *image = choose_of_type(products, wish, machine, true);
    return image != NULL ? image : choose_of_type(products, wish, !machine, false);
}

static json_t *aliases_of(const json_t *product)
{
    json_t *aliases = json_array();
    const char *list = json_text(product, "aliases");
    size_t len = 0;
    for (const char *alias = next_alias(&list, &len); alias != NULL; alias = next_alias(&list, &len)) {
        json_array_append_new(aliases, json_pack("{s:s%}", "name", alias, len));
    }
    return aliases;
}

static bool matches_request(const struct image_candidate *found, const json_t *wish)
{
    const char *name = json_text(wish, "alias");
    return wish == NULL || has_alias(found->product, name, json_text(wish, "server")) ||
           (*name != '\0' && strncmp(found->fingerprint, name, strlen(name)) == 0);
}

void streams_newest(const json_t *products, const json_t *wish, json_t *images)
{
    const char *id;
    json_t *product;
    json_object_foreach(json_object_get(products, "products"), id, product)
    {
        for (int machine = 0; machine <= 1; machine++) {
            struct image_candidate best = {0};
            find_newest(product, machine, "", 0, &best);
            if (best.product != NULL && matches_request(&best, wish)) {
                json_t *image = describe_image(&best);
                json_object_set_new(image, "aliases", aliases_of(product));
                json_array_append_new(images, image);
            }
        }
    }
}

/* ---- the server ---- */

/* Every path is taken as relative to the server's base URL, even if it looks absolute. */
static char *server_url(const char *server, const char *path)
{
    struct buf url = {0};
    size_t len = strlen(server);
    while (len > 0 && server[len - 1] == '/') {
        len--;
    }
    buf_add(&url, server, len);
    for (const char *part = path; *part != '\0';) {
        const size_t n = strcspn(part, "/");
        char *segment = xasprintf("%.*s", (int)n, part);
        if (n > 0 && strcmp(segment, ".") != 0 && strcmp(segment, "..") != 0) {
            buf_puts(&url, "/");
            url_escape(&url, segment);
        }
        free(segment);
        part += n + (part[n] == '/');
    }
    return buf_take(&url);
}

static int load_json(const char *server, const char *path, json_t **out, struct error *err)
{
    char *url = server_url(server, path);
    int status = web_json(url, DOWNLOAD_JSON_BYTES_MAX, out, err);
    if (status == STATUS_OK && *out == NULL) {
        status = error_set(err, STATUS_NOT_FOUND, "The image server has no %.200s", path);
    }
    free(url);
    return status;
}

static int complete_urls(const char *server, json_t *image, struct error *err)
{
    size_t i;
    json_t *file;
    json_array_foreach(json_object_get(image, "files"), i, file)
    {
        char *url = server_url(server, json_text(file, "url"));
        json_object_set_new(file, "url", json_string(url));
        free(url);
        if (size_of(file) > IMAGE_BYTES_MAX) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The image server offers a file of %lld bytes",
                             (long long)size_of(file));
        }
    }
    return STATUS_OK;
}

/* Receives the products of one list. Returns false to stop. */
typedef bool (*products_user)(void *ud, const json_t *products);

static int for_each_product_list(const char *server, products_user use, void *ud, struct error *err)
{
    const char *name;
    json_t *index = NULL, *list;
    size_t count = 0;
    bool more = true;
    int status = load_json(server, "streams/v1/index.json", &index, err);
    json_object_foreach(json_object_get(index, "index"), name, list)
    {
        json_t *products = NULL;
        const json_t *names = json_object_get(list, "products");
        const bool empty = json_is_array(names) && json_array_size(names) == 0; /* its file need not exist */
        if (status != STATUS_OK || !more || empty || strcmp(json_text(list, "datatype"), "image-downloads") != 0) {
            continue;
        }
        if (++count > LISTS_MAX) {
            status =
                error_set(err, STATUS_INVALID_ARGUMENT, "The image server has more than %d image lists", LISTS_MAX);
            break;
        }
        status = load_json(server, json_text(list, "path"), &products, err);
        more = status == STATUS_OK && use(ud, products);
        json_decref(products);
    }
    json_decref(index);
    return status;
}

struct choice {
    const json_t *wish;
    json_t *image;
};

static bool choose_from_list(void *ud, const json_t *products)
{
    struct choice *choice = ud;
    choice->image = streams_choose(products, choice->wish);
    return choice->image == NULL;
}

int streams_resolve(const json_t *in, json_t **image, struct error *err)
{
    const char *server = json_text(in, "server");
    struct choice choice = {.wish = in};
    int status = for_each_product_list(server, choose_from_list, &choice, err);
    *image = choice.image;
    if (status != STATUS_OK) {
        return status;
    }
    if (*image == NULL) {
        return error_set(err, STATUS_NOT_FOUND, "The image server has no %simage \"%.200s\" for this architecture",
                         instance_type_is_machine(json_text(in, "type")) ? "virtual machine " : "",
                         json_text(in, "alias"));
    }
    return complete_urls(server, *image, err);
}

struct listing {
    const json_t *wish;
    json_t *images;
};

static bool add_newest(void *ud, const json_t *products)
{
    const struct listing *listing = ud;
    streams_newest(products, listing->wish, listing->images);
    return true;
}

int streams_list(const char *server, const char *name, json_t **images, struct error *err)
{
    json_t *wish = name != NULL ? json_pack("{s:s, s:s}", "alias", name, "server", server) : NULL;
    struct listing listing = {.wish = wish, .images = json_array()};
    int status = for_each_product_list(server, add_newest, &listing, err);
    json_decref(wish);
    *images = listing.images;
    return status;
}
