// Increments a counter and takes a lock through the AWS SDK for Go while a member dies:
//
//	DYNAMODB_URLS="http://127.0.0.1:8000 ..." coordinate SECONDS
//
// Each attempt of a call goes to the next member, as behind a load balancer. So a repeated increment reaches a member
// that has not seen the first attempt, and no call fails in the end.
package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

const workers = 8

var table = aws.String("coordination")

type item = map[string]types.AttributeValue

// balancer sends each request to the next member.
type balancer struct {
	members []*url.URL
	next    atomic.Uint32
}

func (b *balancer) RoundTrip(request *http.Request) (*http.Response, error) {
	sent := request.Clone(request.Context())
	// The signature covers the Host header, which must stay the same.
	sent.Host = request.URL.Host
	sent.URL.Host = b.members[int(b.next.Add(1))%len(b.members)].Host
	return http.DefaultTransport.RoundTrip(sent)
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "interop dynamodb: Go:", err)
		os.Exit(1)
	}
}

func connect(addresses []string) *dynamodb.Client {
	transport := &balancer{}
	for _, address := range addresses {
		member, err := url.Parse(address)
		check(err)
		transport.members = append(transport.members, member)
	}
	return dynamodb.New(dynamodb.Options{
		Region:       "us-east-1",
		BaseEndpoint: &addresses[0],
		Credentials:  credentials.NewStaticCredentialsProvider("any", "any", ""),
		HTTPClient:   &http.Client{Transport: transport, Timeout: 10 * time.Second},
		// Enough attempts to outlast an election.
		Retryer: retry.NewStandard(func(options *retry.StandardOptions) {
			options.MaxAttempts, options.MaxBackoff = 300, 100*time.Millisecond
			options.RateLimiter = ratelimit.None
		}),
	})
}

func text(value string) types.AttributeValue { return &types.AttributeValueMemberS{Value: value} }

func read(client *dynamodb.Client, id string) item {
	found, err := client.GetItem(context.TODO(), &dynamodb.GetItemInput{
		TableName: table, Key: item{"id": text(id)}, ConsistentRead: aws.Bool(true),
	})
	check(err)
	return found.Item
}

// count increments the counter and returns its value.
func count(client *dynamodb.Client) string {
	result, err := client.UpdateItem(context.TODO(), &dynamodb.UpdateItemInput{
		TableName: table, Key: item{"id": text("counter")}, ReturnValues: types.ReturnValueUpdatedNew,
		UpdateExpression:          aws.String("ADD n :one"),
		ExpressionAttributeValues: item{":one": &types.AttributeValueMemberN{Value: "1"}},
	})
	check(err)
	return result.Attributes["n"].(*types.AttributeValueMemberN).Value
}

// lock returns whether owner has the lock now.
func lock(client *dynamodb.Client, owner string) bool {
	_, err := client.PutItem(context.TODO(), &dynamodb.PutItemInput{
		TableName: table, Item: item{"id": text("lock"), "holder": text(owner)},
		ConditionExpression: aws.String("attribute_not_exists(id)"),
	})
	if _, ok := errors.AsType[*types.ConditionalCheckFailedException](err); ok {
		// An earlier attempt, whose response was lost, may have taken the lock.
		holder, _ := read(client, "lock")["holder"].(*types.AttributeValueMemberS)
		return holder != nil && holder.Value == owner
	}
	check(err)
	return true
}

func unlock(client *dynamodb.Client, owner string) {
	_, err := client.DeleteItem(context.TODO(), &dynamodb.DeleteItemInput{
		TableName: table, Key: item{"id": text("lock")}, ConditionExpression: aws.String("holder = :owner"),
		ExpressionAttributeValues: item{":owner": text(owner)},
	})
	if _, ok := errors.AsType[*types.ConditionalCheckFailedException](err); !ok {
		check(err)
	}
}

func main() {
	client := connect(strings.Fields(os.Getenv("DYNAMODB_URLS")))
	seconds, err := strconv.Atoi(os.Args[1])
	check(err)
	_, err = client.CreateTable(context.TODO(), &dynamodb.CreateTableInput{
		TableName: table, BillingMode: types.BillingModePayPerRequest,
		AttributeDefinitions: []types.AttributeDefinition{
			{AttributeName: aws.String("id"), AttributeType: types.ScalarAttributeTypeS}},
		KeySchema: []types.KeySchemaElement{{AttributeName: aws.String("id"), KeyType: types.KeyTypeHash}},
	})
	check(err)

	end := time.Now().Add(time.Duration(seconds) * time.Second)
	var counted, locked, holders atomic.Int64
	var values sync.Map
	var done sync.WaitGroup
	for worker := range workers {
		done.Go(func() {
			for round := 0; time.Now().Before(end); round++ {
				if worker%2 == 0 {
					if _, isKnown := values.LoadOrStore(count(client), true); isKnown {
						check(errors.New("a value was returned twice"))
					}
					counted.Add(1)
				} else if owner := fmt.Sprint(worker, round); lock(client, owner) {
					if holders.Add(1) != 1 {
						check(errors.New("the lock is held twice"))
					}
					locked.Add(1)
					holders.Add(-1)
					unlock(client, owner)
				}
			}
		})
	}
	done.Wait()
	value := read(client, "counter")["n"].(*types.AttributeValueMemberN).Value
	if value != fmt.Sprint(counted.Load()) {
		check(fmt.Errorf("%d increments, but the counter is at %s", counted.Load(), value))
	}
	fmt.Printf("interop dynamodb: Go: %s increments, %d locks\n", value, locked.Load())
}
