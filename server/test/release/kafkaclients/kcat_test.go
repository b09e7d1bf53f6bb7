package kafkaclients

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/internal/testenv"
)

// startKcat is start for a test that runs kcat. The program reads its options from the file kcat.conf.
func startKcat(t *testing.T, env ...string) *shell {
	t.Helper()
	t.Parallel()
	testenv.Program(t, "kcat")
	s := start(t, env...)
	s.console.Set("KCAT_CONFIG", "kcat.conf")
	s.play(t, `$ printf 'bootstrap.servers=%s\nfetch.wait.max.ms=50\nlog_level=3\n' $KAFKA > kcat.conf`)
	return s
}

// librdkafka sends uncompressed batches without an error if the server does not offer certain old versions of requests.
func TestKcatCompressesWithEachCodec(t *testing.T) {
	s := startKcat(t)
	s.play(t, `$ printf '%01000d\n' 7 > record`)
	for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		s.console.Set("CODEC", codec)
		s.play(t, `
			$ kcat -q -P -t $CODEC -X compression.codec=$CODEC -X enable.idempotence=true < record
			$ trunkline log dump $DATA/logs/$CODEC-0 --json
			{…"codec":"`+codec+`"…}
			$ kcat -q -C -t $CODEC -e -X check.crcs=true | cmp - record
			$ trunkline sub $CODEC@earliest --exit | cmp - record`)
	}
}

func TestKcatExchangesKeysHeadersAndNullValues(t *testing.T) {
	startKcat(t).play(t, `
		$ trunkline topic create orders --partitions 2
		created orders, partitions: 2
		$ printf 'anna:tea\nbert:\n' | kcat -q -P -t orders -p 1 -K : -Z -H table=7
		$ trunkline get orders/1@0 -c 1 --json
		{…"key":"anna","value":"tea","headers":{"table":…"7"…}}
		next orders/1@1
		$ trunkline pub orders/1 cake --key carl -H table:9
		orders/1@2 disk
		$ kcat -q -C -t orders -e -Z -f '%p@%o %k=%s %h\n'
		1@0 anna=tea table=7
		1@1 bert=NULL table=7
		1@2 carl=cake table=9
		$ kcat -q -C -t orders -p 1 -o -1 -e
		cake
		$ kcat -Q -t orders:1:1
		…orders [1] offset 0
		$ kcat -L -t orders
		… topic "orders" with 2 partitions:…`)
}

func TestKcatSharesPositionsWithOurClient(t *testing.T) {
	startKcat(t).play(t, `
		$ printf 'a\nb\n' | kcat -q -P -t orders
		$ kcat -q -G billing -X auto.offset.reset=earliest -e orders
		a
		b
		$ echo c | kcat -q -P -t orders
		$ trunkline sub orders --group billing --exit
		c
		$ echo d | kcat -q -P -t orders
		$ kcat -q -G billing -X auto.offset.reset=earliest -X partition.assignment.strategy=cooperative-sticky -e orders
		d
		$ trunkline group lag billing
		billing: lag 0 records
		…`)
}

func TestKcatLogsInOverTLS(t *testing.T) {
	ca := testcert.NewCA(t)
	s := startKcat(t, ca.Env(ca.Server(t))...)
	s.console.Set("CA", ca.File)
	s.play(t, `
		$ echo ssl.ca.location=$CA >> kcat.conf
		$ echo open | kcat -q -P -t orders -X security.protocol=SSL
		$ printf 'security.protocol=SASL_SSL\nsasl.username=root\n' >> kcat.conf
		$ (umask 077; echo 'the password' > password)
		$ trunkline user add root --admin --password-file password --ca-file $CA
		added user root
		…`)
	for _, mechanism := range []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"} {
		s.console.Set("MECHANISM", mechanism)
		s.play(t, `
			$ echo $MECHANISM | kcat -q -P -t orders -X sasl.mechanism=$MECHANISM -X 'sasl.password=the password'
			$ kcat -q -C -t orders -o -1 -e -X sasl.mechanism=$MECHANISM -X 'sasl.password=the password'
			`+mechanism)
	}
	s.play(t, `
		$ kcat -C -t orders -e -X sasl.mechanism=SCRAM-SHA-512 -X sasl.password=wrong
		…SASL authentication error…
		[1]`)
}
