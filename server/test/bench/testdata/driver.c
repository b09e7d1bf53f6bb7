// Runs librdkafka's producers and its consumer with their default settings. driver_test.go describes the commands.

#include <librdkafka/rdkafka.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { PRODUCERS_MAX = 64, VALUE_BYTES_MAX = 1 << 16 };

static struct producer {
	rd_kafka_t *client;
	rd_kafka_topic_t *topic;
} producers[PRODUCERS_MAX];
static int producer_count;
static rd_kafka_t *consumer;

static char value[VALUE_BYTES_MAX];
static int value_bytes;
static bool keyed;
static rd_kafka_conf_t *next_settings; // of the next producers

// The answer to the current command.
static long acknowledged;
static long *latencies; // NULL without a fixed rate

static void fail(const char *reason) {
	fprintf(stderr, "%s\n", reason);
	exit(1);
}

static long now_nanos(void) {
	struct timespec now;
	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.tv_sec * 1000000000 + now.tv_nsec;
}

static void on_delivery(rd_kafka_t *client, const rd_kafka_message_t *message, void *opaque) {
	if (message->err)
		fail(rd_kafka_err2str(message->err));
	if (latencies)
		latencies[acknowledged] = rd_kafka_message_latency(message);
	acknowledged++;
}

// produce waits while the producer's queue is full.
static void produce(struct producer *p, int partition, const char *key) {
	size_t key_bytes = key ? strlen(key) : 0;
	while (rd_kafka_produce(p->topic, partition, RD_KAFKA_MSG_F_COPY, value, value_bytes, key, key_bytes, NULL)) {
		if (rd_kafka_last_error() != RD_KAFKA_RESP_ERR__QUEUE_FULL)
			fail(rd_kafka_err2str(rd_kafka_last_error()));
		rd_kafka_poll(p->client, 100);
	}
	rd_kafka_poll(p->client, 0);
}

static void flush_all(void) {
	for (int i = 0; i < producer_count; i++)
		rd_kafka_flush(producers[i].client, -1);
}

static void connect_producer(struct producer *p, const char *address, const char *topic) {
	char reason[512];
	rd_kafka_conf_t *settings = rd_kafka_conf_dup(next_settings);
	rd_kafka_conf_set_dr_msg_cb(settings, on_delivery);
	if (rd_kafka_conf_set(settings, "bootstrap.servers", address, reason, sizeof reason))
		fail(reason);
	p->client = rd_kafka_new(RD_KAFKA_PRODUCER, settings, reason, sizeof reason);
	if (!p->client)
		fail(reason);
	p->topic = rd_kafka_topic_new(p->client, topic, NULL);
}

static void handle_set(void) {
	char name[256], text[256], reason[512];
	if (scanf("%255s %255s", name, text) != 2)
		fail("invalid arguments of set");
	if (rd_kafka_conf_set(next_settings, name, text, reason, sizeof reason))
		fail(reason);
}

static void handle_open(void) {
	char address[256], topic[256], keys[8];
	int partitions;
	int words = scanf("%255s %255s %d %d %d %7s", address, topic, &partitions, &producer_count, &value_bytes, keys);
	if (words != 6 || producer_count > PRODUCERS_MAX || value_bytes > VALUE_BYTES_MAX)
		fail("invalid arguments of open");
	keyed = strcmp(keys, "true") == 0;
	for (int i = 0; i < value_bytes; i++)
		value[i] = 'A' + rand() % 26;
	for (int i = 0; i < producer_count; i++) {
		connect_producer(&producers[i], address, topic);
		for (int partition = 0; partition < partitions; partition++)
			produce(&producers[i], partition, NULL);
	}
	flush_all();
}

static void handle_send(void) {
	long nanos, records, rate;
	if (scanf("%ld %ld %ld", &nanos, &records, &rate) != 3)
		fail("invalid arguments of send");
	if (rate > 0)
		latencies = calloc(records * producer_count, sizeof *latencies);
	long begin = now_nanos();
	for (long n = 0; n < records && now_nanos() - begin < nanos; n++) {
		while (rate > 0 && now_nanos() - begin < n * 1000000000 / rate)
			rd_kafka_poll(producers[0].client, 1);
		char key[24];
		snprintf(key, sizeof key, "%ld", n);
		for (int i = 0; i < producer_count; i++)
			produce(&producers[i], RD_KAFKA_PARTITION_UA, keyed ? key : NULL);
	}
	flush_all();
}

static void handle_assign(void) {
	char address[256], topic[256], reason[512];
	int count;
	if (scanf("%255s %255s %d", address, topic, &count) != 3)
		fail("invalid arguments of assign");
	// The library needs a group even for an assignment. The consumer neither joins it nor commits.
	const char *pairs[][2] = {{"bootstrap.servers", address}, {"group.id", "driver"}, {"enable.auto.commit", "false"}};
	rd_kafka_conf_t *settings = rd_kafka_conf_new();
	for (size_t i = 0; i < sizeof pairs / sizeof *pairs; i++)
		if (rd_kafka_conf_set(settings, pairs[i][0], pairs[i][1], reason, sizeof reason))
			fail(reason);
	consumer = rd_kafka_new(RD_KAFKA_CONSUMER, settings, reason, sizeof reason);
	if (!consumer)
		fail(reason);
	rd_kafka_topic_partition_list_t *partitions = rd_kafka_topic_partition_list_new(count);
	for (int partition = 0; partition < count; partition++)
		rd_kafka_topic_partition_list_add(partitions, topic, partition)->offset = 0;
	rd_kafka_resp_err_t error = rd_kafka_assign(consumer, partitions);
	if (error)
		fail(rd_kafka_err2str(error));
	rd_kafka_topic_partition_list_destroy(partitions);
}

static void handle_receive(void) {
	long records;
	if (scanf("%ld", &records) != 1)
		fail("invalid arguments of receive");
	while (acknowledged < records) {
		rd_kafka_message_t *message = rd_kafka_consumer_poll(consumer, 1000);
		if (!message)
			continue;
		if (message->err)
			fail(rd_kafka_message_errstr(message));
		rd_kafka_message_destroy(message);
		acknowledged++;
	}
}

static void handle_close(void) {
	if (consumer) {
		rd_kafka_consumer_close(consumer);
		rd_kafka_destroy(consumer);
		consumer = NULL;
	}
	for (int i = 0; i < producer_count; i++) {
		rd_kafka_topic_destroy(producers[i].topic);
		rd_kafka_destroy(producers[i].client);
	}
	producer_count = 0;
	rd_kafka_conf_destroy(next_settings);
	next_settings = rd_kafka_conf_new();
}

static void answer(void) {
	printf("%ld", acknowledged);
	for (long i = 0; latencies && i < acknowledged; i++)
		printf(" %ld", latencies[i]);
	printf("\n");
	fflush(stdout);
	free(latencies);
	latencies = NULL;
	acknowledged = 0;
}

int main(void) {
	char command[8];
	next_settings = rd_kafka_conf_new();
	while (scanf("%7s", command) == 1) {
		if (strcmp(command, "set") == 0)
			handle_set();
		else if (strcmp(command, "open") == 0)
			handle_open();
		else if (strcmp(command, "send") == 0)
			handle_send();
		else if (strcmp(command, "assign") == 0)
			handle_assign();
		else if (strcmp(command, "receive") == 0)
			handle_receive();
		else if (strcmp(command, "close") == 0)
			handle_close();
		else
			fail("unknown command");
		answer();
	}
	return 0;
}
