package program

import (
	"strings"
	"testing"
)

func TestReadCommands(t *testing.T) {
	runCommands(t, []commandCase{
		{"sub", "sub one@earliest -c 2", "", []string{
			stands("one@earliest"),
			follow("one@earliest") + "< +OK\n" + delivered("one/0@0", "a\x00b") + delivered("one/1@0", "") + delivered("one/1@1", "not asked for"),
		},
			outcome{0, "a\x00b\n\n", "next one/0@1 one/1@1\n"}},
		{"sub json", "sub one@earliest -c 1 --json", "",
			[]string{stands("one@earliest") + notStored, follow("one@earliest") + "< +OK\n" + delivered("one/0@0", "ab")},
			outcome{
				1, `{"topic":"one","partition":0,"offset":0,"timestamp":"1970-01-01T00:00:00.000Z","key":null,"value":"ab","headers":{}}` + "\n",
				asDelivered("one/0@0") + "next one/0@1 one/1@4\n" +
					`{"error":{"text":"the headers of 1 record may differ from the stored ones; repeat the command","exit":1}}` + "\n",
			}},
		{"sub over damage", "sub one -c 2", "", []string{
			stands("one"),
			follow("one") + "< +OK\n" + delivered("one/0@0", "a") + "< -ERR ASYNC CORRUPT 'SUB one/0@1: bad'\n" + delivered("one/0@2", "b"),
		},
			outcome{1, "a\nb\n", taught("trunkline: CORRUPT: SUB one/0@1: bad\nnext one/0@3 one/1@4\ntrunkline: CORRUPT: SUB one/0@1: bad", "")}},
		{"sub refused", "sub one.*", "", []string{"", follow("one.*") + "< -ERR NOT_SUPPORTED 'later; wait'"},
			outcome{1, "", taught("trunkline: subscribe to one.*: NOT_SUPPORTED: later", "wait")}},

		{"create with bad settings", "topic create one --set b=2", "", []string{"> TOPIC CREATE one b=2\n< -ERR BAD_SETTING 'no b; a'"},
			outcome{2, "", taught("trunkline: create topic one: BAD_SETTING: no b", "a")}},
		{"alter partitions", "topic alter one --partitions 2 --set a=1", "",
			[]string{"> TOPIC ALTER one a=1 partitions=2\n< +OK one\n> TOPIC INFO one\n" + data(emptyJSON)},
			outcome{0, "topic one, id \n  PARTITION  LEADER  LOG START  HIGH WATERMARK  LOG END  BYTES  SEGMENTS\n" +
				"          0       1          0               0        0      0         1\n", ""}},
		{"trim", "topic trim one/0@2", "", []string{"> TOPIC TRIM one/0@2\n< +OK one/0@2"}, outcome{0, "one/0@2 is the first record now\n", ""}},
		{"trim json", "topic trim one/0@2 --json", "", []string{"> TOPIC TRIM one/0@2\n< +OK one/0@2"}, outcome{0, `{"log_start":"one/0@2"}` + "\n", ""}},
		{"trim dry", "topic trim one/1@1h --dry-run", "",
			[]string{"> TOPIC INFO one\n" + data(topicJSON), "> GET one/1@1h 1\n" + msg("one/1@4", "d") + "< +OK one/1@5"},
			outcome{0, "one/1@4 would be the first record; records that would be lost: 0\n", ""}},
		{"trim dry to the end", "topic trim one/0@latest --dry-run --json", "",
			[]string{"> TOPIC INFO one\n" + data(topicJSON), "> GET one/0@latest 1\n< +OK one/0@3"},
			outcome{0, `{"dry_run":true,"topic":"one","log_start":"one/0@3","records":3}` + "\n", ""}},
		{"rm dry", "topic rm one --dry-run", "", []string{"> TOPIC INFO one\n" + data(topicJSON)},
			outcome{0, "one would be deleted; partitions: 2, records that would be lost: 4, 108 B\n", ""}},
		{"rm dry attached", "topic rm one --dry-run", "", []string{"> TOPIC INFO one\n" + data(attachedJSON)},
			outcome{0, "one would be detached; its uploaded records stay in object storage; local records that would be lost: 1\n", ""}},
		{"rm dry attached json", "topic rm one --dry-run --json", "", []string{"> TOPIC INFO one\n" + data(attachedJSON)},
			outcome{0, `{"dry_run":true,"topic":"one","records":1,"attached":true}` + "\n", ""}},
		{"rm dry json", "topic rm one --dry-run --json", "", []string{"> TOPIC INFO one\n" + data(topicJSON)},
			outcome{0, `{"dry_run":true,"topic":"one","records":4,"bytes":108}` + "\n", ""}},

		{"pub template", "pub one x{{.Count}} --key k{{.Count}} --count 2", "", []string{
			oneTopic +
				"> HPUB one 21 23\n> NATS/1.0\n> Key: k1\n>\n> x1\n> HPUB one 21 23\n> NATS/1.0\n> Key: k2\n>\n> x2\n< +OK one/1@0 disk\n< +OK one/1@1 disk",
		},
			outcome{0, "one/1@0 disk\none/1@1 disk\n", ""}},
		{"pub braces that are no template", "pub one x{{", "", []string{oneTopic + "> PUB one 3\n> x{{\n< +OK one/1@0 disk"}, outcome{0, "one/1@0 disk\n", ""}},
		{"pub braces many times", "pub one x{{ --count 1 --template=false", "",
			[]string{oneTopic + "> PUB one 3\n> x{{\n< +OK one/1@0 disk"}, outcome{0, "one/1@0 disk\n", ""}},
		{"pub null", "pub one --null --key k", "", []string{
			oneTopic + "> HPUB one 38 38\n> NATS/1.0\n> Key: k\n> Null-Value: true\n>\n>\n< +OK one/1@0 disk",
		}, outcome{0, "one/1@0 disk\n", ""}},
		{"pub binary key", "pub one x --key-base64 /w==", "", []string{
			oneTopic + "> HPUB one 30 31\n> NATS/1.0\n> Key-Base64: /w==\n>\n> x\n< +OK one/1@0 disk",
		}, outcome{0, "one/1@0 disk\n", ""}},
		{"pub stopped tells how far it came", "pub one x --count 3", "",
			[]string{oneTopic + "> PUB one 1\n> x\n> PUB one 1\n> x\n> PUB one 1\n> x\n< +OK one/0@0 disk\ncut"},
			outcome{1, "one/0@0 disk\n", "outcome unknown: server closed the connection\n"}},
	})
}

func TestReadCommandsFormatRecordsAndStopAtTheEnd(t *testing.T) {
	runCommands(t, []commandCase{
		{"sub format", `sub one@earliest -c 1 -f %t/%p@%o=%v|`, "", []string{
			stands("one@earliest"), follow("one@earliest") + "< +OK\n" + delivered("one/0@0", "ab"),
		}, outcome{0, "one/0@0=ab|", "next one/0@1 one/1@4\n"}},
		{"get format", `get one -c 1 --format %v\x00`, "",
			[]string{"", "> GET one 1\n" + msg("one/0@0", "ab") + "< +OK one/0@1"}, outcome{0, "ab\x00", "next one/0@1\n"}},
		{"sub wildcards to the end", "sub one.*@earliest --exit", "",
			[]string{"> TOPIC LIST\n" + data(`{"topics":[{"name":"one.b"},{"name":"one"},{"name":"one.a.x"},{"name":"one.a"}]}`) +
				"> TOPIC INFO one.a\n" + data(strings.ReplaceAll(emptyJSON, `"one"`, `"one.a"`)) +
				"> TOPIC INFO one.b\n" + data(strings.ReplaceAll(emptyJSON, `"one"`, `"one.b"`))}, outcome{0, "", ""}},

		{"sub wildcards that match nothing", "sub no.>@earliest --exit", "",
			[]string{"> TOPIC LIST\n" + data(`{"topics":[{"name":"one"},{"name":"no"}]}`) + topics("no.a")},
			outcome{5, "", taught("trunkline: UNKNOWN_TOPIC: no topic matches no.>", "trunkline topic ls lists them")}},
		{"sub to the end", "sub one@earliest --exit", "", []string{"> TOPIC INFO one\n" + data(topicJSON),
			"> GET one/0@earliest 3\n" + msg("one/0@0", "a") + msg("one/0@1", "b") + "< +OK one/0@2",
			"> GET one/0@2 1\n" + msg("one/0@2", "c") + "< +OK one/0@3",
			"> GET one/1@earliest 1\n" + msg("one/1@4", "d") + "< +OK one/1@5"},
			outcome{0, "a\nb\nc\nd\n", ""}},
		{"sub to the end and no further", "sub one/1@-2 --exit", "", []string{"> TOPIC INFO one\n" + data(topicJSON),
			"> GET one/1@-2 1\n" + msg("one/1@4", "d") + msg("one/1@5", "newer")},
			outcome{0, "d\n", ""}},
		{"sub to the end, stopped by count", "sub one@earliest --exit -c 1", "", []string{"> TOPIC INFO one\n" + data(topicJSON),
			"> GET one/0@earliest 3\n" + msg("one/0@0", "a") + msg("one/0@1", "b")}, outcome{0, "a\n", ""}},
		{"sub to the end of nothing", "sub one/0@earliest --exit", "", []string{"> TOPIC INFO one\n" + data(emptyJSON)}, outcome{0, "", ""}},
		{"sub to the end beyond the last record", "sub one/0@1h --exit", "",
			[]string{"> TOPIC INFO one\n" + data(topicJSON), "> GET one/0@1h 3\n< +OK one/0@3"},
			outcome{0, "", ""}},
		{"sub to the end of a partition that is not there", "sub one/7@earliest --exit", "", []string{"> TOPIC INFO one\n" + data(topicJSON)},
			outcome{5, "", taught("trunkline: UNKNOWN_PARTITION: topic one has the partitions 0 to 1, not 7", "name one of these")}},
		{"sub to the end without getting anywhere", "sub one/0@earliest --exit", "",
			[]string{"> TOPIC INFO one\n" + data(topicJSON), "> GET one/0@earliest 3\n< +OK one/0@0", "> GET one/0@0 3\n< +OK one/0@0"},
			outcome{1, "", "trunkline: one/0@0 has no records before 0, though its high watermark is 3\n"}},
		{"sub to the end from now", "sub one/0 --exit", "", []string{"> TOPIC INFO one\n" + data(topicJSON), "> GET one/0@latest 3\n< +OK one/0@3"},
			outcome{0, "", "trunkline: one/0 begins at its end unless it has a position; add @earliest to read what is there\n"}},

		{"get", "get one -c 2", "", []string{"", "> GET one 2\n" + msg("one/0@0", "a") + msg("one/1@4", "d") + "< +OK one/0@1 one/1@5"},
			outcome{0, "a\nd\n", "next one/0@1 one/1@5\n"}},
		{"get of several", "get one/1 two/0@3 one/0 -c 2", "", []string{
			"", "> GET one/1 2\n" + msg("one/1@4", "d") + "< +OK one/1@5",
			"> GET two/0@3 1\n" + msg("two/0@3", "e") + "< +OK two/0@4",
		},
			outcome{0, "d\ne\n", "next one/1@5 two/0@4 one/0\n"}},
		{"sub of several to the end", "sub one/1@earliest one/0@2 --exit", "", []string{
			"> TOPIC INFO one\n" + data(topicJSON) + "> TOPIC INFO one\n" + data(topicJSON),
			"> GET one/1@earliest 1\n" + msg("one/1@4", "d") + "< +OK one/1@5", "> GET one/0@2 3\n" + msg("one/0@2", "c") + "< +OK one/0@3"},
			outcome{0, "d\nc\n", ""}},
		{"sub of several to the end, stopped by count", "sub one/1@earliest one/0@2 --exit -c 1", "",
			[]string{"> TOPIC INFO one\n" + data(topicJSON), "> GET one/1@earliest 1\n" + msg("one/1@4", "d") + "< +OK one/1@5"},
			outcome{0, "d\n", ""}},
		{"sub of no topic", "sub one -c 1", "", []string{
			"> OFFSETS one\n< -ERR UNKNOWN_TOPIC 'topic one does not exist; make it'\n" + topics("two"),
			follow("one") + "< +OK\n" + delivered("one", "a"),
		},
			outcome{0, "a\n", "trunkline: no topic one: listening for live messages, and for the topic's records if it is created\n"}},
		{"sub of a misspelt topic", "sub one -c 1", "", []string{
			"> OFFSETS one\n< -ERR UNKNOWN_TOPIC 'topic one does not exist; make it'\n" + topics("ones"),
			follow("one") + "< +OK\n" + delivered("one", "a"),
		},
			outcome{0, "a\n", "trunkline: no topic one (did you mean ones?): listening for live messages, and for the topic's records if it is created\n"}},
		{"get of several, one misspelt", "get one two", "",
			[]string{topics("one", "two2"), "> GET one 10\n< +OK one/0@1", "> GET two 10\n< -ERR UNKNOWN_TOPIC 'no; yes'"},
			outcome{5, "", taught("trunkline: get two: UNKNOWN_TOPIC: no; did you mean two2?", "yes")}},

		{"get missing", "get no", "", []string{topics("one"), "> GET no 10\n< -ERR UNKNOWN_TOPIC 'no; yes'"},
			outcome{5, "", taught("trunkline: get no: UNKNOWN_TOPIC: no", "yes")}},
	})
}
