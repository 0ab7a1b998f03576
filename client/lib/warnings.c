/* See warnings.h. */
#include "warnings.h"

#include <pthread.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects `collected` */
static struct warning_texts collected;

void client_warnings_read_response(const ProtobufCMessage *response)
{
    pthread_mutex_lock(&lock);
    warning_texts_read(&collected, response);
    pthread_mutex_unlock(&lock);
}

void client_warnings_read_operation(const json_t *operation)
{
    const json_t *list = json_object_get(json_object_get(operation, "metadata"), OPERATION_WARNINGS_KEY);
    pthread_mutex_lock(&lock);
    for (size_t i = 0; i < json_array_size(list); i++) {
        const char *text = json_string_value(json_array_get(list, i));
        if (text != NULL) {
            warning_texts_add(&collected, text);
        }
    }
    pthread_mutex_unlock(&lock);
}

size_t client_warnings_count(void)
{
    pthread_mutex_lock(&lock);
    const size_t count = collected.count;
    pthread_mutex_unlock(&lock);
    return count;
}

struct warning_texts client_warnings_take(void)
{
    pthread_mutex_lock(&lock);
    const struct warning_texts taken = collected;
    collected = (struct warning_texts){0};
    pthread_mutex_unlock(&lock);
    return taken;
}
