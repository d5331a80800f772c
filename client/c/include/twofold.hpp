// The C++17 client of Twofold: twofold.h with owning types and exceptions.

#ifndef TWOFOLD_HPP
#define TWOFOLD_HPP

#include <exception>
#include <future>
#include <memory>
#include <optional>
#include <stdexcept>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "twofold.h"

namespace twofold {

struct Error : std::runtime_error {
    explicit Error(const tf_error &error)
        : std::runtime_error(error.message), code(error.code), operation(error.operation),
          token(error.token.data, error.token.size) {}

    uint32_t code;      // The number in TF-nnnn.
    int32_t operation;  // The position of the operation at fault, or -1.
    std::string token;  // For Cluster::status.
};

// Nothing was applied, and a retry may succeed.
struct RetryableError : Error { using Error::Error; };
// Nothing was applied, and a retry would fail too.
struct FailedError : Error { using Error::Error; };
// The write may have been applied.
struct UnknownOutcomeError : Error { using Error::Error; };

namespace detail {

[[noreturn]] inline void raise(const tf_error &error) {
    if (error.kind == TF_RETRYABLE) throw RetryableError(error);
    if (error.kind == TF_FAILED) throw FailedError(error);
    throw UnknownOutcomeError(error);
}

inline void check(tf_error *error) {
    const std::unique_ptr<tf_error, decltype(&tf_error_free)> owned(error, tf_error_free);
    if (owned) raise(*owned);
}

inline void require(bool condition, const char *message) {
    if (!condition) check(tf_error_new(false, message));
}

template <typename Handle, void (*Close)(Handle)>
class Owner {
public:
    Owner() = default;
    Owner(Owner &&other) noexcept : handle_(std::exchange(other.handle_, {})) {}
    Owner &operator=(Owner &&other) noexcept {
        Close(std::exchange(handle_, std::exchange(other.handle_, {})));
        return *this;
    }
    ~Owner() { Close(handle_); }

    void close() const { Close(handle_); }
    Handle handle() const { return handle_; }

protected:
    Handle handle_{};
};

inline bool is_string(uint32_t type) { return type == TF_TEXT || type == TF_BYTES || type == TF_DECIMAL; }

// Appends the C form of each item, and returns the first. `out` must have the capacity if earlier pointers are in use.
template <typename View, typename Item>
const View *append(std::vector<View> &out, const std::vector<Item> &items) {
    for (const Item &item : items) out.push_back(item.view());
    return out.data() + (out.size() - items.size());
}

}  // namespace detail

// An argument. It owns its string. Write decimals, dates and times as strings, or use the types of tf_value.
class Value {
public:
    Value(const tf_value &value) : value_(value) {
        if (detail::is_string(value.type)) string_.assign(value.as.string.data, value.as.string.size);
    }
    Value(std::nullptr_t) : Value(tf_null()) {}
    template <typename T, typename = std::enable_if_t<std::is_integral_v<T>>>
    Value(T value) : Value(std::is_signed_v<T> ? tf_int(int64_t(value)) : tf_uint(uint64_t(value))) {}
    Value(double value) : Value(tf_double(value)) {}
    Value(const char *text) : Value(tf_text(text)) {}
    Value(std::string text) : value_{TF_TEXT, {}}, string_(std::move(text)) {}
    Value(std::string_view text) : Value(std::string(text)) {}
    static Value bytes(std::string_view bytes) { return tf_bytes(bytes.data(), bytes.size()); }

    tf_value view() const {
        tf_value value = value_;
        if (detail::is_string(value.type)) value.as.string = {string_.data(), string_.size()};
        return value;
    }

private:
    tf_value value_;
    std::string string_;
};

// {"price", 4} assigns, {"stock", TF_ADD, -1} adds, and {"stock", TF_GE, 1} is a condition.
struct Term {
    Term(std::string name, Value operand) : Term(std::move(name), TF_SET, std::move(operand)) {}
    Term(std::string name, uint32_t how, Value operand) : column(std::move(name)), role(how), value(std::move(operand)) {}
    tf_term view() const { return {column.c_str(), role, value.view()}; }

    std::string column;
    uint32_t role;
    Value value;
};

using Key = std::vector<Value>;
using Terms = std::vector<Term>;

struct [[nodiscard]] Operation {
    uint32_t kind;
    tf_table table;
    Key key;
    Terms terms;
};

// The columns of a row, by position. It is false if there is no row. It keeps its result alive.
class Row {
public:
    Row() = default;
    explicit Row(std::shared_ptr<const tf_row> row) : row_(std::move(row)) {}
    explicit operator bool() const { return size() > 0; }
    size_t size() const { return row_ ? row_->count : 0; }

    const tf_value &operator[](size_t column) const {
        detail::require(column < size(), "the row is absent, or has no such column");
        return row_->values[column];
    }
    bool is_null(size_t column) const { return (*this)[column].type == TF_NULL; }
    // Also the number of a date or time.
    int64_t integer(size_t column) const {
        const uint32_t type = (*this)[column].type;
        return data(column, type == TF_INT || type >= TF_DATE).integer;
    }
    uint64_t unsigned_integer(size_t column) const {
        const tf_value &value = (*this)[column];
        return value.type == TF_INT && value.as.integer >= 0 ? uint64_t(value.as.integer)
                                                             : data(column, value.type == TF_UINT).unsigned_integer;
    }
    double real(size_t column) const { return data(column, (*this)[column].type == TF_DOUBLE).real; }
    // Text, bytes or the digits of a decimal. The view is valid as long as the row.
    std::string_view string(size_t column) const {
        const tf_string &found = data(column, detail::is_string((*this)[column].type)).string;
        return {found.data, found.size};
    }

private:
    const tf_data &data(size_t column, bool has_type) const {
        detail::require(has_type, "the column is NULL, or has another type");
        return row_->values[column].as;
    }

    std::shared_ptr<const tf_row> row_;
};

class Result {
public:
    explicit Result(tf_result *result = nullptr) : result_(result, tf_result_free) {}
    size_t size() const { return result_ ? result_->count : 0; }

    // Throws the operation's error, if it has one.
    Row operator[](size_t position) const {
        detail::require(position < size(), "the result has no such position");
        const tf_row &row = result_->rows[position];
        if (row.error) detail::raise(*row.error);
        return Row(std::shared_ptr<const tf_row>(result_, &row));
    }

private:
    std::shared_ptr<tf_result> result_;
};

namespace detail {

// Calls a C function that takes a handle, operations, their count and `rest`.
template <typename Function, typename Handle, typename... Rest>
void send(Function function, Handle handle, const std::vector<Operation> &operations, Rest... rest) {
    size_t key_count = 0, term_count = 0;
    for (const Operation &operation : operations) {
        key_count += operation.key.size();
        term_count += operation.terms.size();
    }
    std::vector<tf_value> keys;
    std::vector<tf_term> terms;
    std::vector<tf_operation> views;
    keys.reserve(key_count);
    terms.reserve(term_count);
    views.reserve(operations.size());
    for (const Operation &given : operations) {
        views.push_back({given.kind, given.table, append(keys, given.key), given.key.size(),
                         append(terms, given.terms), given.terms.size()});
    }
    check(function(handle, views.data(), views.size(), rest...));
}

template <typename Function, typename Handle>
Result run(Function function, Handle handle, const std::vector<Operation> &operations) {
    tf_result *result = nullptr;
    send(function, handle, operations, &result);
    return Result(result);
}

}  // namespace detail

// See tf_range.
struct Range {
    std::string index{};
    Key prefix{};
    std::optional<Value> start{}, end{};
    bool descending = false;
    Terms conditions{};
    uint64_t limit = 0;
};

class Scan : public detail::Owner<tf_scan, tf_scan_close> {
public:
    Scan(tf_table table, const Range &range) {
        std::vector<tf_value> prefix;
        std::vector<tf_term> conditions;
        const tf_value start = range.start ? range.start->view() : tf_null();
        const tf_value end = range.end ? range.end->view() : tf_null();
        const tf_range view{range.index.c_str(), detail::append(prefix, range.prefix), range.prefix.size(),
                            range.start ? &start : nullptr, range.end ? &end : nullptr, range.descending,
                            detail::append(conditions, range.conditions), range.conditions.size(), range.limit};
        detail::check(tf_scan_open(table, &view, &handle_));
    }

    // The row is false at the end.
    Row next() {
        if (position_ >= rows_.size()) {
            tf_result *result = nullptr;
            detail::check(tf_scan_read(handle_, &result));
            rows_ = Result(result);
            position_ = 0;
        }
        return rows_.size() > 0 ? rows_[position_++] : Row();
    }

private:
    Result rows_;
    size_t position_ = 0;
};

// Builds operations, which a Cluster or Transaction runs. It must outlive them.
class Table : public detail::Owner<tf_table, tf_table_close> {
public:
    Table(tf_cluster cluster, const std::string &name, const std::vector<const char *> &columns) {
        detail::check(tf_table_open(cluster, name.c_str(), columns.data(), columns.size(), &handle_));
    }

    Operation get(Key key) const { return {TF_GET, handle_, std::move(key), {}}; }
    Operation get_for_share(Key key) const { return {TF_GET_FOR_SHARE, handle_, std::move(key), {}}; }
    Operation get_for_update(Key key) const { return {TF_GET_FOR_UPDATE, handle_, std::move(key), {}}; }
    Operation insert(Terms row) const { return {TF_INSERT, handle_, {}, std::move(row)}; }
    Operation put(Terms row) const { return {TF_PUT, handle_, {}, std::move(row)}; }
    Operation update(Key key, Terms terms) const { return {TF_UPDATE, handle_, std::move(key), std::move(terms)}; }
    Operation update_returning(Key key, Terms terms) const {
        return {TF_UPDATE_RETURNING, handle_, std::move(key), std::move(terms)};
    }
    Operation remove(Key key, Terms terms = {}) const { return {TF_DELETE, handle_, std::move(key), std::move(terms)}; }
    Scan scan(const Range &range = {}) const { return {handle_, range}; }
};

// Rolls back when it is destroyed without a commit.
class Transaction : public detail::Owner<tf_transaction, tf_rollback> {
public:
    Row run(const Operation &operation) const { return batch({operation})[0]; }
    Result batch(const std::vector<Operation> &operations) const { return detail::run(tf_execute, handle_, operations); }
    void commit() const { detail::check(tf_commit(handle_)); }
    void rollback() const { close(); }

private:
    friend class Cluster;
};

class Cluster : public detail::Owner<tf_cluster, tf_close> {
public:
    explicit Cluster(const std::string &addresses, const tf_options &options = {}) {
        detail::check(tf_connect(addresses.c_str(), &options, &handle_));
    }

    Table table(const std::string &name, const std::vector<const char *> &columns = {}) const {
        return {handle_, name, columns};
    }
    Row run(const Operation &operation) const { return batch({operation})[0]; }
    // Each operation succeeds or fails on its own; see Result::operator[].
    [[nodiscard]] Result batch(const std::vector<Operation> &operations) const {
        return detail::run(tf_batch, handle_, operations);
    }
    Result atomic(const std::vector<Operation> &operations) const { return detail::run(tf_atomic, handle_, operations); }

    [[nodiscard]] std::future<Result> batch_async(const std::vector<Operation> &operations) const {
        using Promise = std::promise<Result>;
        const tf_callback done = [](void *context, tf_error *error, tf_result *result) {
            const std::unique_ptr<Promise> waiting(static_cast<Promise *>(context));
            try {
                detail::check(error);
                waiting->set_value(Result(result));
            } catch (...) {
                waiting->set_exception(std::current_exception());
            }
        };
        auto promise = std::make_unique<Promise>();
        auto future = promise->get_future();
        detail::send(tf_batch_async, handle_, operations, done, promise.get());
        static_cast<void>(promise.release());  // The callback owns it now.
        return future;
    }

    Transaction begin(bool serializable = false) const {
        Transaction transaction;
        detail::check(tf_begin(handle_, serializable, &transaction.handle_));
        return transaction;
    }

    // Calls body(const Transaction &) and commits. After a RetryableError, it repeats both until the connection's timeout.
    template <typename Body>
    void transact(Body &&body, bool serializable = false) const {
        std::exception_ptr thrown;
        auto attempt = [&](tf_transaction handle) {
            Transaction transaction;
            transaction.handle_ = handle;
            bool retryable = false;
            thrown = nullptr;
            try {
                body(std::as_const(transaction));
            } catch (const RetryableError &) {
                thrown = std::current_exception();
                retryable = true;
            } catch (...) {
                thrown = std::current_exception();
            }
            transaction.handle_ = {};  // tf_transact ends it.
            return thrown ? tf_error_new(retryable, "") : nullptr;
        };
        const tf_body call = [](void *context, tf_transaction handle) {
            return (*static_cast<decltype(attempt) *>(context))(handle);
        };
        tf_error *error = tf_transact(handle_, serializable, call, &attempt);
        if (thrown) {
            tf_error_free(error);
            std::rethrow_exception(thrown);
        }
        detail::check(error);
    }

    // From TF_COMMITTED to TF_FORGOTTEN.
    uint32_t status(std::string_view token) const {
        uint32_t outcome = TF_PENDING;
        detail::check(tf_status(handle_, {token.data(), token.size()}, &outcome));
        return outcome;
    }
};

}  // namespace twofold

#endif
