/* NATS and MQTT 3.1.1 for load.c, which includes this: one topic that is subscribed to and published to.
 *
 * https://docs.nats.io/reference/reference-protocols/nats-protocol
 * https://docs.oasis-open.org/mqtt/mqtt/v3.1.1/mqtt-v3.1.1.html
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

/* A NATS server speaks first. */
static void begin_with_broker(Client *client) {
    if (option.broker == NATS) return;
    char id[16];
    int length = snprintf(id, sizeof id, "load%u", (unsigned)(client - clients));
    uint8_t head[] = { 0x10, 12 + length, 0, 4, 'M', 'Q', 'T', 'T', 4, 2, 0, 0 };
    append(client, head, sizeof head);
    append_mqtt_text(client, id);
}

static void subscribe_at_broker(Client *client) {
    client->state = ATTACHING;
    if (option.broker == NATS) { append_text(client, "SUB %s 1\r\nPING\r\n", option.topic); return; }
    uint8_t head[] = { 0x82, 5 + strlen(option.topic), 0, 1 }, quality = 0;
    append(client, head, sizeof head);
    append_mqtt_text(client, option.topic);
    append(client, &quality, 1);
}

/* Handles the broker's acknowledgement of the last request. */
static void on_broker_answer(Client *client) {
    if (client->state == NEGOTIATING && client->role == SUBSCRIBER) subscribe_at_broker(client);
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
    uint8_t head[5] = { option.acknowledge ? 0x32 : 0x30 }, id[2] = { (number % 65535 + 1) >> 8, number % 65535 + 1 };
    size_t length = 2 + strlen(option.topic) + (option.acknowledge ? 2 : 0) + option.payload, bytes = 1;
    do head[bytes++] = (length & 127) | (length > 127 ? 128 : 0); while (length >>= 7);
    append(client, head, bytes);
    append_mqtt_text(client, option.topic);
    if (option.acknowledge) append(client, id, 2);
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

static bool take_mqtt_packet(Client *client) {
    Buffer *in = &client->in;
    Reader r = { .at = in->data + in->start, .end = in->data + in->end };
    uint8_t head = next_byte(&r), byte;
    uint64_t length = 0;
    int shift = 0;
    do { byte = next_byte(&r); length |= (uint64_t)(byte & 127) << shift; shift += 7; } while (byte & 128);
    if (r.bad || length > (uint64_t)(r.end - r.at)) return false;
    in->start += (r.at - (in->data + in->start)) + length;
    if (head >> 4 == 3) {
        size_t before = 2 + (r.at[0] << 8 | r.at[1]) + (head & 6 ? 2 : 0);
        on_broker_event(client, r.at + before, length - before);
    }
    else if (head >> 4 == 4) acknowledged++;
    else if ((head >> 4 == 2 && !r.at[1]) || (head >> 4 == 9 && r.at[2] < 3)) on_broker_answer(client);
    else fail("the broker refused: packet %02x, code %u", head, r.at[length - 1]);
    return true;
}
