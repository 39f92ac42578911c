/* NATS, MQTT 3.1.1 and MQTT 5.0 for load.c, which includes this.
 *
 * https://docs.nats.io/reference/reference-protocols/nats-protocol
 * https://docs.oasis-open.org/mqtt/mqtt/v3.1.1/mqtt-v3.1.1.html
 * https://docs.oasis-open.org/mqtt/mqtt/v5.0/mqtt-v5.0.html
 */

static void append_text(Client *client, const char *format, ...) {
    char text[200];
    va_list arguments;
    va_start(arguments, format);
    int length = vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    append(client, text, length);
}

static void append_mqtt_text(Client *client, const char *text) {
    uint8_t length[2] = { strlen(text) >> 8, strlen(text) };
    append(client, length, 2);
    append(client, text, strlen(text));
}

/* `length` is that of the packet's other fields, without the properties. */
static void append_mqtt_head(Client *client, uint8_t first, size_t length, unsigned property_lists) {
    uint8_t head[5] = { first }, bytes = 1;
    if (option.mqtt_level == 5) length += property_lists;
    do head[bytes++] = (length & 127) | (length > 127 ? 128 : 0); while (length >>= 7);
    append(client, head, bytes);
}

static void append_no_properties(Client *client) {
    if (option.mqtt_level == 5) append(client, "", 1);
}

/* With --topics, the numbers take turns. */
static const char *mqtt_topic_of(uint32_t number) {
    static char topic[80];
    if (!option.topics) return option.topic;
    snprintf(topic, sizeof topic, "%s/%u/state", option.topic, number % option.topics);
    return topic;
}

/* A NATS server speaks first. An MQTT client with --subscriptions is a device: it also has a retained will. */
static void begin_with_broker(Client *client) {
    if (option.broker == NATS) return;
    char id[80], will_topic[96];
    bool has_will = option.subscriptions;
    size_t length = 12 + snprintf(id, sizeof id, "%s/%u", option.topic, (unsigned)(client - clients));
    if (has_will) length += 4 + snprintf(will_topic, sizeof will_topic, "%s/status", id) + strlen("offline");
    uint8_t fields[] = { 0, 4, 'M', 'Q', 'T', 'T', option.mqtt_level, has_will ? 0x26 : 2, 0, 0 };
    append_mqtt_head(client, 0x10, length, 1 + has_will);
    append(client, fields, sizeof fields);
    append_no_properties(client);
    append_mqtt_text(client, id);
    if (!has_will) return;
    append_no_properties(client);
    append_mqtt_text(client, will_topic);
    append_mqtt_text(client, "offline");
}

static void subscribe_to_filter(Client *client, const char *filter) {
    uint8_t id[2] = { (client->outstanding + 1) >> 8, client->outstanding + 1 }, quality = option.qos;
    client->outstanding++;
    append_mqtt_head(client, 0x82, 5 + strlen(filter), 1);
    append(client, id, 2);
    append_no_properties(client);
    append_mqtt_text(client, filter);
    append(client, &quality, 1);
}

static void subscribe_at_broker(Client *client) {
    char filter[96];
    client->state = ATTACHING;
    if (option.broker == NATS) append_text(client, "SUB %s 1\r\nPING\r\n", option.topic);
    else if (client->role == SUBSCRIBER) {
        snprintf(filter, sizeof filter, option.topics ? "%s/+/state" : "%s", option.topic);
        subscribe_to_filter(client, filter);
    }
    else for (unsigned i = 0; i < option.subscriptions; i++) {
        snprintf(filter, sizeof filter, "%s/%u/%u", option.topic, (unsigned)(client - clients), i);
        subscribe_to_filter(client, filter);
    }
}

/* Handles the broker's acknowledgement of the last request. */
static void on_broker_answer(Client *client) {
    bool subscribes = client->role == SUBSCRIBER || (option.broker == MQTT && option.subscriptions);
    if (client->outstanding && --client->outstanding) return;
    if (client->state == NEGOTIATING && subscribes) subscribe_at_broker(client);
    else if (client->state == NEGOTIATING || client->state == ATTACHING) become_ready(client);
}

static void publish_at_broker(Client *client, uint32_t number) {
    number_payload(number);
    if (option.broker == NATS) {
        append_text(client, "PUB %s %u\r\n", option.topic, option.payload);
        append(client, payload, option.payload);
        append(client, "\r\n", 2);
        return;
    }
    const char *topic = mqtt_topic_of(number);
    uint8_t id[2] = { (number % 65535 + 1) >> 8, number % 65535 + 1 };
    size_t length = 2 + strlen(topic) + (option.acknowledge ? 2 : 0) + option.payload;
    append_mqtt_head(client, (option.acknowledge ? 0x32 : 0x30) | option.retain, length, 1);
    append_mqtt_text(client, topic);
    if (option.acknowledge) append(client, id, 2);
    append_no_properties(client);
    append(client, payload, option.payload);
}

static void on_broker_event(Client *client, const uint8_t *text, size_t length) {
    uint32_t number;
    if (verify_text(client, text, length, &number)) on_delivery(number);
}

static bool take_nats_message(Client *client) {
    Buffer *in = &client->in;
    uint8_t *line = in->data + in->start, *end = memchr(line, '\n', in->end - in->start);
    if (!end) return false;
    size_t taken = end + 1 - line;
    if (!memcmp(line, "MSG ", 4)) {
        uint8_t *size = memrchr(line, ' ', end - line);
        size_t length = strtoul((char *)size, NULL, 10);
        if (in->end - in->start < taken + length + 2) return false;
        in->start += taken + length + 2;
        on_broker_event(client, end + 1, length);
        return true;
    }
    in->start += taken;
    if (!memcmp(line, "INFO", 4)) append_text(client, "CONNECT {\"verbose\":false,\"pedantic\":false}\r\nPING\r\n");
    else if (!memcmp(line, "PING", 4)) append_text(client, "PONG\r\n");
    else if (!memcmp(line, "PONG", 4)) on_broker_answer(client);
    else fail_with_message("unexpected line", line, taken);
    return true;
}

/* Checks the QoS and the topic, too. The message has no properties. */
static void on_mqtt_message(Client *client, uint8_t head, const uint8_t *body, size_t length) {
    const char *topic = mqtt_topic_of(client->expected);
    size_t id_at = 2 + (body[0] << 8 | body[1]), before = id_at + (head & 6 ? 2 : 0) + (option.mqtt_level == 5);
    if (head != (0x30 | option.qos << 1) || id_at != 2 + strlen(topic) || memcmp(body + 2, topic, id_at - 2))
        fault.damaged++;
    if (head & 6) append(client, (uint8_t[]){ 0x40, 2, body[id_at], body[id_at + 1] }, 4);
    on_broker_event(client, body + before, length - before);
}

static bool take_mqtt_packet(Client *client) {
    Buffer *in = &client->in;
    Reader r = { .at = in->data + in->start, .end = in->data + in->end };
    uint8_t head = next_byte(&r), byte;
    uint64_t length = 0;
    int shift = 0;
    do { byte = next_byte(&r); length |= (uint64_t)(byte & 127) << shift; shift += 7; } while (byte & 128);
    if (r.bad || length > (uint64_t)(r.end - r.at)) return false;
    in->start += (r.at - (in->data + in->start)) + length;
    if (head >> 4 == 3) on_mqtt_message(client, head, r.at, length);
    else if (head >> 4 == 4 && (length == 2 || r.at[2] < 0x80)) acknowledged++;
    else if ((head >> 4 == 2 && !r.at[1]) || (head >> 4 == 9 && r.at[length - 1] < 3)) on_broker_answer(client);
    else fail("the broker refused: packet %02x, code %u", head, r.at[length - 1]);
    return true;
}
