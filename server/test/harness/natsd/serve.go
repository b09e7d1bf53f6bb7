package natsd

import (
	"os"
	"strconv"

	"github.com/nats-io/nats-server/v2/server"
)

// init turns this process into a NATS server if Start has started it. So a test package needs only this import.
func init() {
	if dir := os.Getenv(dirEnv); dir != "" {
		serve(dir)
	}
}

func serve(dir string) {
	port, err := strconv.Atoi(os.Getenv(portEnv))
	if err != nil {
		panic(err)
	}
	o := &server.Options{Host: "127.0.0.1", Port: port, JetStream: true, StoreDir: dir, NoLog: true}
	if config := os.Getenv(configEnv); config != "" {
		if err := o.ProcessConfigString(config); err != nil {
			panic(err)
		}
	}
	if user := os.Getenv(userEnv); user != "" {
		o.Username, o.Password = user, user
	}
	s, err := server.NewServer(o)
	if err != nil {
		panic(err)
	}
	s.Start()
	s.WaitForShutdown()
	os.Exit(0)
}
