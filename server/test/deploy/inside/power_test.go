//go:build linux

package inside

import (
	"flag"
	"fmt"
	"os"
	"testing"
	"time"
)

var (
	boot       = flag.Int("boot", 0, "the number of earlier power cuts")
	isLast     = flag.Bool("last", false, "read the records, and write none")
	filesystem = flag.String("filesystem", "", "the file system for the brokers' data")
	inCompose  = flag.Bool("compose", false, "start the brokers with voters.yaml")
	syncPolicy = flag.String("sync", "", "the topic setting sync")
)

// startBrokers starts three voters with their data in /data, and waits until they have caught up. config is added to their
// configuration.
func startBrokers(t *testing.T, config string) {
	t.Setenv("PATH", project+"/bin:"+os.Getenv("PATH"))
	t.Setenv("TRUNKLINE_URL", threeBrokers.url)
	showOnFailure(t, "for i in 0 1 2; do journalctl -b -o cat -n 60 -u broker$i; done")
	for i := range 3 {
		file := fmt.Sprintf("/run/broker%d.yaml", i)
		writeFile(t, file, fmt.Sprintf(`data: /data/%d
listen: 127.0.0.1:%d
http: 127.0.0.1:%d
kafka: {listen: "127.0.0.1:%d"}
cluster: {secret: the secret of the guest, voters: [%s]}
%s`, i, 8765+10*i, 8766+10*i, 9092+i, threeBrokers.url, config))
		sh(t, fmt.Sprintf("systemd-run --unit broker%d %s/bin/trunkline-server -c %s", i, project, file))
	}
	for i := range 3 {
		await(t, fmt.Sprint("broker ", i, " is ready"), func() error {
			if _, err := try(fmt.Sprint("systemctl is-active broker", i)); err != nil {
				t.Fatal(err)
			}
			_, err := try(fmt.Sprintf("curl -sS --fail-with-body '127.0.0.1:%d/readyz?caught_up=true'", 8766+10*i))
			return err
		})
	}
}

// TestPower is one boot of the host's TestPowerCuts. It prints the ids of the stored records, and then writes records and
// prints their acknowledgements until the power is cut.
func TestPower(t *testing.T) {
	if *inCompose {
		startDocker(t, *boot == 0)
		sh(t, "sync")
		startVoters(t)
		for i := range 3 { // a healthy container may still have partitions without a leader
			awaitSuccess(t, fmt.Sprintf("curl -sS --fail-with-body '127.0.0.1:%d/readyz?caught_up=true'", 8766+10*i))
		}
	} else {
		if *boot == 0 {
			sh(t, "mkfs -t "+*filesystem+" -q /dev/vdc")
		}
		sh(t, "mkdir -p /data; mount /dev/vdc /data")
		startBrokers(t, "")
	}
	if *boot == 0 {
		command := project + "/bin/trunkline -s 127.0.0.1:8765 topic create " + loadTopic + " --partitions 3 --replicas 3 --set segment.bytes=1MiB"
		if *syncPolicy != "" {
			command += " --set sync=" + *syncPolicy
		}
		sh(t, command)
	}
	for id := range threeBrokers.read(t) {
		fmt.Println("stored", id)
	}
	if *isLast {
		return
	}
	note(t, "writing")
	threeBrokers.startLoad(t, fmt.Sprint("boot", *boot), 10*time.Millisecond, func(id string) {
		if t.Failed() {
			os.Exit(1)
		}
		fmt.Println("acked", id)
	})
	await(t, "the power is cut", func() error { return os.ErrDeadlineExceeded })
}
