// Runs the commands of scenarios.py with the C++ header, and so with the C library.

#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <iostream>
#include <random>
#include <sstream>
#include <twofold.hpp>

using namespace twofold;
using std::string;
using Strings = std::vector<string>;

// By the numbers of the C header.
const string TYPES = "niifsbdDTZt";
const Strings ROLES{"set", "add", "=", "!=", "<", "<=", ">", ">="};
const Strings STATUSES{"committed", "aborted", "pending", "forgotten"};

std::istringstream words;
std::optional<Cluster> cluster;
std::optional<Table> table;
Transaction transaction;

string word() {
    string text;
    std::getline(words, text, '\t');
    return text;
}

int number() { return std::stoi(word()); }

template <typename Item>
std::vector<Item> many(Item (*item)()) {
    std::vector<Item> items;
    std::generate_n(std::back_inserter(items), number(), item);
    return items;
}

string hex(std::string_view bytes) {
    string text;
    for (unsigned char byte : bytes) text += {"0123456789abcdef"[byte / 16], "0123456789abcdef"[byte % 16]};
    return text;
}

string unhex(const string &text) {
    string bytes;
    for (size_t at = 0; at < text.size(); at += 2) bytes += char(std::stoi(text.substr(at, 2), nullptr, 16));
    return bytes;
}

Value value() {
    const string given = word(), text = given.substr(2);
    switch (given[0]) {
        case 'n': return nullptr;
        case 'i': return text[0] == '-' ? Value(std::stoll(text)) : Value(std::stoull(text));
        case 'f': return std::stod(text);
        case 's': return text;
        case 'b': return Value::bytes(unhex(text));
        case 'd': return tf_value{TF_DECIMAL, tf_text(text.c_str()).as};
        default: return tf_value{uint32_t(TYPES.find(given[0])), {std::stoll(text)}};
    }
}

std::optional<Value> bound() {
    const Value given = value();
    return given.view().type == TF_NULL ? std::nullopt : std::optional(given);
}

Term term() { return {word(), uint32_t(std::find(ROLES.begin(), ROLES.end(), word()) - ROLES.begin()), value()}; }

Operation operation() {
    const string kind = word();
    const Key key = many(value);
    const Terms terms = many(term);
    if (kind == "get") return table->get(key);
    if (kind == "get_for_share") return table->get_for_share(key);
    if (kind == "get_for_update") return table->get_for_update(key);
    if (kind == "insert") return table->insert(terms);
    if (kind == "put") return table->put(terms);
    if (kind == "update") return table->update(key, terms);
    return kind == "delete" ? table->remove(key, terms) : table->update_returning(key, terms);
}

string show(const Row &row) {
    std::ostringstream out;
    for (size_t at = 0; at < row.size(); at++) {
        out << (at ? "|" : "") << TYPES[row[at].type] << ':';
        switch (row[at].type) {
            case TF_NULL: break;
            case TF_UINT: out << row.unsigned_integer(at); break;
            case TF_DOUBLE: out << row.real(at); break;
            case TF_BYTES: out << hex(row.string(at)); break;
            case TF_TEXT: case TF_DECIMAL: out << row.string(at); break;
            default: out << row.integer(at);
        }
    }
    return row ? out.str() : "-";
}

string show(const Error &error) {
    const string kind = dynamic_cast<const RetryableError *>(&error) ? "!Retryable "
                        : dynamic_cast<const FailedError *>(&error)  ? "!Failed " : "!UnknownOutcome ";
    return kind + std::to_string(error.code) + " " + hex(error.token) + " " + error.what();
}

Strings show(const Result &result, bool keeps_errors = false) {
    Strings rows;
    for (size_t at = 0; at < result.size(); at++) {
        try {
            rows.push_back(show(result[at]));
        } catch (const Error &error) {
            if (!keeps_errors) throw;
            rows.push_back(show(error));
        }
    }
    return rows;
}

string transfers(int first) {
    const Table ledger = cluster->table("app.ledger");
    std::mt19937 random(first);
    int id = first, attempts = 0;
    for (; !cluster->run(ledger.get({-1})); id++) {
        cluster->transact([&](const Transaction &open) {
            attempts++;
            const auto source = random() % 40, target = (source + 1 + random() % 39) % 40;
            for (auto account : {source, target}) {
                const int64_t balance = open.run(table->get_for_update({account})).integer(1);
                open.run(table->update({account}, {{"balance", balance + (account == source ? -1 : 1)}}));
            }
            open.run(ledger.insert({{"id", id}, {"source", source}, {"target", target}}));
        });
    }
    return std::to_string(id - first) + " " + std::to_string(attempts);
}

Strings run(const string &command) {
    if (command == "batch" || command == "batch_settled") return show(cluster->batch(many(operation)), command != "batch");
    if (command == "atomic") return show(cluster->atomic(many(operation)));
    if (command == "execute") return show(transaction.batch(many(operation)));
    if (command == "status") return {STATUSES[cluster->status(unhex(word()))]};
    Strings results;
    if (command == "connect") {
        const string address = word(), tls = word();
        cluster = Cluster(address, {tls.c_str(), nullptr, nullptr, 0, uint32_t(number()), false, uint8_t(number())});
    } else if (command == "table") {
        const string name = word();
        const Strings columns = many(word);
        std::vector<const char *> names;
        for (const string &column : columns) names.push_back(column.c_str());
        table = cluster->table(name, names);
    } else if (command == "begin") {
        transaction = cluster->begin(number());
    } else if (command == "commit") {
        transaction.commit();
    } else if (command == "rollback") {
        transaction.rollback();
    } else if (command == "transact") {
        cluster->transact([operations = many(operation)](const Transaction &open) {
            for (const Operation &each : operations) open.run(each);
        });
    } else if (command == "scan") {
        Range range{word(), many(value), bound(), bound(), number() == 1};
        range.limit = number();
        range.conditions = many(term);
        for (Scan scan = table->scan(range); const Row row = scan.next();) results.push_back(show(row));
    } else if (command == "concurrent") {
        std::vector<std::future<Result>> reads;
        for (int key = 0, count = number(); key < count; key++) reads.push_back(cluster->batch_async({table->get({key})}));
        for (auto &read : reads) results.push_back(show(read.get()[0]));
    } else if (command == "transfers") {
        std::vector<std::future<string>> threads;
        for (int first : many(number)) threads.push_back(std::async(std::launch::async, transfers, first));
        for (auto &thread : threads) results.push_back(thread.get());
    } else if (command == "fork") {
        int status = 0;
        if (fork() != 0 && wait(&status) > 0) results.push_back(std::to_string(status));
    } else if (command == "exit") {
        std::exit(0);
    } else {
        cluster->close();
    }
    return results;
}

int main() {
    for (string line; std::getline(std::cin, line); std::cout << std::endl) {
        words = std::istringstream(line);
        try {
            const char *separator = "";
            for (const string &result : run(word())) std::cout << std::exchange(separator, "\t") << result;
        } catch (const Error &error) {
            std::cout << show(error);
        }
    }
}
