// A client of go-redis, for run.py: client LIBRARY MODE HOST:PORT,... MASTER
package main

import (
	"bufio"
	"encoding/json"
	"log"
	"os"
	"strings"

	"gopkg.in/redis.v5"
)

func scan(client *redis.Client) ([]string, error) {
	var found []string
	keys := client.Scan(0, "*", 100).Iterator()
	for keys.Next() {
		found = append(found, keys.Val())
	}
	return found, keys.Err()
}

func run(client *redis.Client, request []string) (any, error) {
	switch request[0] {
	case "push":
		return client.RPush(request[1], request[2]).Result()
	case "last":
		return client.LIndex(request[1], -1).Result()
	case "scan":
		return scan(client)
	case "keys":
		return client.Keys("*").Result()
	default:
		return client.DbSize().Result()
	}
}

func main() {
	seeds, master := strings.Split(os.Args[3], ","), os.Args[4]
	client := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: master, SentinelAddrs: seeds})
	output := json.NewEncoder(os.Stdout)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var request []string
		if err := json.Unmarshal(lines.Bytes(), &request); err != nil {
			log.Fatal(err)
		}
		value, err := run(client, request)
		reply := map[string]any{"value": value}
		if err != nil {
			reply = map[string]any{"error": err.Error()}
		}
		if err := output.Encode(reply); err != nil {
			log.Fatal(err)
		}
	}
}
